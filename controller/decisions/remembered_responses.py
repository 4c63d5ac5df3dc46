"""Remembers the responses to the latest commands, so that a command that is sent twice is carried out once.

It is immutable, like the state that holds it. Each command would copy a plain dict as a whole (10,000 entries). So the
entries are kept in pieces: adding one copies only the last piece, and evicting one only the first. The boundaries of
the pieces have no effect on the content, which depends only on the sequence of additions. So a controller that was
restored from a snapshot forgets the same responses at the same time as the others.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Final, override

from .limits import RESPONSES_BYTES_MAX, RESPONSES_MAX

_PIECE_SIZE: Final = 128


@dataclass(frozen=True, slots=True)
class RememberedResponses:
    """Request ids and responses, oldest first."""

    pieces: tuple[dict[bytes, bytes], ...] = ()  # never empty, never changed in place
    count: int = 0
    size_bytes: int = 0  # ids and responses

    @classmethod
    def of(cls, responses: Iterable[tuple[bytes, bytes]]) -> RememberedResponses:
        """Creates it from responses, oldest first."""
        remembered = cls()
        for request_id, response in responses:
            remembered = remembered.with_response(request_id, response)
        return remembered

    def __len__(self) -> int:
        return self.count

    def __iter__(self) -> Iterator[tuple[bytes, bytes]]:
        for piece in self.pieces:
            yield from piece.items()

    @override
    def __eq__(self, other: object) -> bool:
        return isinstance(other, RememberedResponses) and list(self) == list(other)

    @override
    def __hash__(self) -> int:
        return hash((self.count, self.size_bytes))

    def get(self, request_id: bytes) -> bytes | None:
        """Returns the response to a request, if it is still remembered."""
        for piece in reversed(self.pieces):
            if request_id in piece:
                return piece[request_id]
        return None

    def with_response(self, request_id: bytes, response: bytes) -> RememberedResponses:
        """Returns a copy with one more response, whose id must be new. Drops the oldest if there are too many or too
        large.
        """
        pieces = list(self.pieces)
        if pieces and len(pieces[-1]) < _PIECE_SIZE:
            pieces[-1] = {**pieces[-1], request_id: response}
        else:
            pieces.append({request_id: response})
        count = self.count + 1
        size_bytes = self.size_bytes + len(request_id) + len(response)
        if count > RESPONSES_MAX or size_bytes > RESPONSES_BYTES_MAX:
            first = dict(pieces[0])
            while count > RESPONSES_MAX or size_bytes > RESPONSES_BYTES_MAX:
                if not first:
                    pieces.pop(0)
                    if not pieces:
                        return RememberedResponses()  # one response exceeds the limit
                    first = dict(pieces[0])
                oldest = next(iter(first))
                size_bytes -= len(oldest) + len(first.pop(oldest))
                count -= 1
            pieces[0:1] = [first] if first else []
        return RememberedResponses(tuple(pieces), count, size_bytes)
