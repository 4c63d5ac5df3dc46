"""Plans what hostile clients send. A visit is one connection, and depends only on the seed and its number."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from enum import Enum
from functools import cache
from random import Random
from typing import Final

from harness.kafka_client import KEYS, encode, encode_header, request
from klamm.broker.kafka.table import APIS
from klamm.broker.security.sasl.config import MECHANISMS

from campaigns.fuzz.logins import tokens
from campaigns.fuzz.mutations import HEADER_BYTES, Request, damaged, framed
from campaigns.fuzz.requests import UNIQUE, Requests, Vocabulary, valid_batches, versions

FRAMES_OF_EACH: Final = 6
"""How many valid requests are made for each version of an API. Each visit mutates them differently."""
_FREQUENT: Final = {
    "produce": 8,
    "fetch": 4,
    "join_group": 2,
    "sync_group": 2,
    "consumer_group_heartbeat": 3,
    "share_group_heartbeat": 3,
    "share_fetch": 4,
    "streams_group_heartbeat": 3,
}
_VALID: Final = 0.5
"""The share of requests that are not damaged."""
_UNIQUE: Final = UNIQUE.encode()


class Who(Enum):
    """The attackers."""

    UNAUTHENTICATED = "a client before its login"
    USER = "a user with few permissions"
    ADMIN = "a user who may do everything"


class Leaves(Enum):
    """When a client closes its connection."""

    AT_ONCE = "after its last request, without waiting for responses"
    ANSWERED = "when everything is answered"
    NEVER = "only if the broker keeps it for too long"


@dataclass(frozen=True, slots=True)
class Visit:
    """One connection."""

    frames: Sequence[bytes]
    writes: Sequence[bytes]
    is_exact: bool  # the writes are the frames, each with its length
    leaves: Leaves
    has_unread_responses: bool = False  # reads no responses
    valid: Collection[int] = ()  # places of frames that are valid requests


class Plan:
    """All visits of one kind of attacker, as long as the cluster is the same."""

    def __init__(self, seed: str, who: Who, vocabulary: Vocabulary, *, newest_only: bool = False) -> None:
        """With `newest_only`, only the newest version of each API is attacked: importing all takes seconds."""
        self._random = Random(seed)
        self._first_seed = self._random.getrandbits(62)
        self._who = who
        requests = Requests(Random(f"{seed} requests"), vocabulary)
        self._requests = [
            _marked(requests.frame(api, version))
            for api, version in versions()
            if version == api.max_version or not newest_only
            for _ in range(FRAMES_OF_EACH * _FREQUENT.get(api.name, 1))
        ]

    def visit(self, number: int) -> Visit:
        random = self._random
        random.seed(self._first_seed + number)
        frames = self._login(random) if self._who is Who.UNAUTHENTICATED else []
        valid = []
        if not frames or random.random() < 0.1:
            for place in range(random.choice((1, 2, 3, 4, 6))):
                is_valid = random.random() < _VALID
                frames.append(self._frame(random, place, is_valid))
                if is_valid:
                    valid.append(place)
        writes, is_exact = framed(random, frames)
        chance = random.random()
        leaves = Leaves.AT_ONCE if chance < 0.2 else Leaves.NEVER if chance > 0.98 else Leaves.ANSWERED
        return Visit(frames, writes, is_exact, leaves, random.random() < 0.02, valid)

    def _frame(self, random: Random, correlation_id: int, is_valid: bool) -> bytes:
        chosen = random.choice(self._requests)
        frame = chosen.frame if is_valid else damaged(random, chosen, self._requests)
        if len(frame) >= HEADER_BYTES:
            frame = frame[:4] + correlation_id.to_bytes(4, "big") + frame[HEADER_BYTES:]
        return frame.replace(_UNIQUE, b"%010x" % random.getrandbits(40)) if _UNIQUE in frame else frame

    def _login(self, random: Random) -> list[bytes]:
        """The messages of a login, of which some are damaged, missing, repeated or in the wrong order."""
        if random.random() < 0.1:
            return []
        messages = list(random.choice(_logins()))
        for _ in range(random.choice((0, 1, 1, 1, 2))):
            place = random.randrange(len(messages))
            match random.randrange(8):
                case 0 if len(messages) > 1:
                    del messages[place]
                case 1:
                    messages.insert(place, random.choice(messages))
                case 2:
                    random.shuffle(messages)
                case 3:
                    messages[place] = random.choice(random.choice(_logins()))
                case _:
                    messages[place] = Request(damaged(random, messages[place], messages))
        return [message.frame for message in messages]


@cache
def _logins() -> Sequence[Sequence[Request]]:
    """Returns the messages of complete logins, for every mechanism and version."""
    software = {"client_software_name": "fuzz", "client_software_version": "1"}
    first = _message("api_versions", 3, **software)
    found = []
    for mechanism in MECHANISMS:
        for version in (0, 1, 2):
            shake = _message("sasl_handshake", 1, mechanism=mechanism)
            sent = [_message("sasl_authenticate", version, auth_bytes=token) for token in tokens(mechanism)]
            found += [(first, shake, *sent), (shake, *sent), (shake, *sent, shake, *sent)]
        # The oldest clients send tokens without requests around them.
        found.append((_message("sasl_handshake", 0, mechanism=mechanism), *map(Request, tokens(mechanism))))
    return found


def _message(name: str, version: int, **fields: object) -> Request:
    message = request(name, version, **fields)
    return Request(encode_header(KEYS[name], version, 1, "fuzz", flexible=message.__flexible__) + encode(message))


def _marked(frame: bytes) -> Request:
    """Finds the record batch in a produce request."""
    if frame.startswith(b"\0\0"):
        for batch in valid_batches():
            if batch and batch in frame:
                begin = frame.index(batch)
                return Request(frame, begin, begin + len(batch))
    return Request(frame)


assert len(_UNIQUE) == 10 and set(_FREQUENT) <= {api.name for api in APIS.values()}
