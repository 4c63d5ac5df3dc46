"""Joins the large batches that producers send in pieces (`ProduceRequest` in proto/broker.proto).

gRPC receives a whole message before the broker knows its sender, so its limit stays low. A batch gets more memory
only once it is clear that this client may write it to this partition, and only a few get it at a time. The streams of
the others are not read during that time, so that flow control holds their clients back.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Final
from weakref import WeakValueDictionary

from ...proto.broker_pb2 import AppendCopyRequest, ProduceRequest
from ...proto.errors import InvalidRequestError, RequestTimedOutError
from ...proto.records.batch import HEADER_SIZE, parse_header

AT_ONCE_MAX: Final = 3
AT_ONCE_PER_USER_MAX: Final = 2
ARRIVAL_SECONDS_MAX: Final = 60.0
"""Once a batch has its memory, each MiB of it must arrive within this time, because others may wait for that."""
_ARRIVAL_STEP_BYTES: Final = 1024 * 1024


def size_of(request: ProduceRequest) -> int:
    """Returns the bytes of a request, with the pieces that are still to come.

    :raises InvalidRequestError: see `join`.
    """
    return request.ByteSize() + (_missing_bytes(request) if request.is_incomplete else 0)


class LargeBatches:
    """One per broker."""

    def __init__(self) -> None:
        self._turns = asyncio.Semaphore(AT_ONCE_MAX)
        self._turns_of: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()

    async def join(
        self,
        first: ProduceRequest,
        requests: AsyncIterator[ProduceRequest],
        *,
        takes: Callable[[ProduceRequest, int], bool],
        begin: Callable[[ProduceRequest], Awaitable[None]],
        user: str = "",
    ) -> None:
        """Reads the pieces that follow `first`, and calls `begin` with the whole request.

        `takes` says whether a request may have a batch with this many bytes. If not, the pieces are dropped, and
        `begin` gets `first`: the partition then gives the answer that it would give to the whole batch.

        :raises InvalidRequestError: the requests do not make up one batch.
        :raises RequestTimedOutError: the pieces take too long.
        """
        missing_bytes = _missing_bytes(first)
        pieces = pieces_of(requests, missing_bytes)
        if not takes(first, len(first.partitions[0].records) + missing_bytes):
            async for _ in pieces:
                pass
            await begin(first)
            return
        async with self.turn(user):
            await begin(_completed(first, await joined(first.partitions[0].records, pieces)))

    @asynccontextmanager
    async def turn(self, user: str) -> AsyncIterator[None]:
        """Waits until this user may have a large batch in memory."""
        async with self._turns_of.setdefault(user, asyncio.Semaphore(AT_ONCE_PER_USER_MAX)), self._turns:
            yield


def _missing_bytes(first: ProduceRequest) -> int:
    beginning = first.partitions[0].records if len(first.partitions) == 1 else b""
    if len(beginning) < HEADER_SIZE or (size_bytes := parse_header(beginning).size_bytes) <= len(beginning):
        raise InvalidRequestError("an incomplete request must have one partition, with the beginning of a batch")
    return size_bytes - len(beginning)


async def pieces_of(
    requests: AsyncIterator[ProduceRequest | AppendCopyRequest], missing_bytes: int
) -> AsyncIterator[bytes]:
    while missing_bytes:
        request = await anext(requests, None)
        piece = b"" if request is None else request.piece
        if not 0 < len(piece) <= missing_bytes:
            raise InvalidRequestError(f"a batch lacks {missing_bytes} bytes, but the next piece has {len(piece)}")
        missing_bytes -= len(piece)
        yield piece


async def joined(beginning: bytes, pieces: AsyncIterator[bytes]) -> bytes:
    parts = bytearray(beginning)  # a list of tiny pieces would take many times their size
    try:
        async with asyncio.timeout(ARRIVAL_SECONDS_MAX) as limit:
            timed_from = len(parts)
            async for piece in pieces:
                parts += piece
                if len(parts) - timed_from >= _ARRIVAL_STEP_BYTES:
                    timed_from = len(parts)
                    limit.reschedule(asyncio.get_running_loop().time() + ARRIVAL_SECONDS_MAX)
        return bytes(parts)
    except TimeoutError:
        raise RequestTimedOutError(f"less than 1 MiB of a large batch arrived in {ARRIVAL_SECONDS_MAX:g} s") from None
    finally:
        parts.clear()  # a traceback would keep them


def _completed(first: ProduceRequest, batch: bytes) -> ProduceRequest:
    request = ProduceRequest()  # gRPC and its guards keep `first` for some time
    request.CopyFrom(first)
    request.is_incomplete = False
    request.partitions[0].records = batch
    return request
