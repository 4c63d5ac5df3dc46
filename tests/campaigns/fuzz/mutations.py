"""Mutates requests at random: their bytes, lengths, counts and order. Pure."""

import struct
from collections.abc import Callable, Sequence
from random import Random
from typing import Final, NamedTuple

from crc32c import crc32c

HEADER_BYTES: Final = 8
"""API key, version and correlation id."""
_CRC_AT: Final = 17
_SIGNED_FROM: Final = 21
_BATCH_BYTES_MIN: Final = 61
_EXTREME_VALUES: Final = (
    b"\xff",
    b"\x7f",
    b"\x80",
    b"\0",
    b"\xff\xff",
    b"\x7f\xff",
    b"\x80\0",
    b"\xff\xff\xff\xff",
    b"\x7f\xff\xff\xff",
    b"\x80\0\0\0",
    b"\0\1\x86\xa0",  # 100,000
    b"\0\0\0\0",
    b"\xff\xff\xff\xff\x0f",  # the largest varint of five bytes
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    b"\xff\xff\x03",
    b"\x7f\xff\xff\xff\xff\xff\xff\xff",
    b"\x80\0\0\0\0\0\0\0",
)
_TAGS: Final = (
    b"\1\0\0",
    b"\1\x63\3abc",
    b"\2\0\1x\0\1x",
    b"\1\1\xff\xff\xff\xff\x0f",
    b"\xff\xff\xff\xff\x0f",
    b"\x7f",
)
_PIECES: Final = (*_EXTREME_VALUES, *_TAGS)
_REPEATED_BYTES_MAX: Final = 100_000


class Request(NamedTuple):
    """A request with its header. If it has a record batch, that lies between `begin` and `end`."""

    frame: bytes
    begin: int = -1
    end: int = -1


def _flip(random: Random, request: Request, _: Sequence[Request]) -> bytes:
    data = bytearray(request.frame)
    for _ in range(random.choice((1, 1, 1, 2, 8))):
        data[int(random.random() * len(data))] = int(random.random() * 256)
    return bytes(data)


def _overwrite(random: Random, request: Request, _: Sequence[Request]) -> bytes:
    frame, value = request.frame, random.choice(_EXTREME_VALUES)
    place = int(random.random() * len(frame))
    return frame[:place] + value + frame[place + len(value) :]


def _insert(random: Random, request: Request, _: Sequence[Request]) -> bytes:
    frame = request.frame
    place = HEADER_BYTES + int(random.random() * (len(frame) - HEADER_BYTES + 1))
    return frame[:place] + random.choice(_PIECES) + frame[place:]


def _truncated(random: Random, request: Request, _: Sequence[Request]) -> bytes:
    return request.frame[: int(random.random() * len(request.frame))]


def _leave_out(random: Random, request: Request, _: Sequence[Request]) -> bytes:
    frame = request.frame
    place = int(random.random() * len(frame))
    return frame[:place] + frame[place + random.choice((1, 2, 4, 16)) :]


def _splice(random: Random, request: Request, others: Sequence[Request]) -> bytes:
    frame, other = request.frame, random.choice(others).frame
    return frame[: int(random.random() * len(frame))] + other[int(random.random() * len(other)) :]


def _body_of_another(random: Random, request: Request, others: Sequence[Request]) -> bytes:
    return request.frame[:HEADER_BYTES] + random.choice(others).frame[HEADER_BYTES:]


def _header(random: Random, request: Request, _: Sequence[Request]) -> bytes:
    key = random.choice((int(random.random() * 100), int(random.random() * 65536)))
    version = random.choice((int(random.random() * 20), int(random.random() * 65536)))
    return struct.pack(">HH", key, version) + request.frame[4:]


def _repeat(random: Random, request: Request, _: Sequence[Request]) -> bytes:
    frame = request.frame
    begin = HEADER_BYTES + int(random.random() * max(1, len(frame) - HEADER_BYTES))
    part = frame[begin : begin + random.choice((1, 2, 8, 40))]
    times = random.choice((2, 2, 10, 100, 100, 1_000)) if random.random() < 0.97 else 20_000
    times = min(times, _REPEATED_BYTES_MAX // max(1, len(part)))
    # A count before the repeated part may then be right.
    count = random.choice((b"", b"", struct.pack(">i", times)))
    return frame[: begin - len(count)] + count + part * times + frame[begin:]


def _noise(random: Random, request: Request, _: Sequence[Request]) -> bytes:
    return request.frame[: random.choice((0, 4, HEADER_BYTES, 20))] + random.randbytes(random.choice((0, 1, 30, 300)))


_KINDS: Final[Sequence[Callable[[Random, Request, Sequence[Request]], bytes]]] = (
    *(_flip, _flip, _flip, _overwrite, _overwrite, _overwrite, _insert, _insert, _truncated, _leave_out),
    *(_splice, _body_of_another, _header, _repeat, _noise),
)


def damaged(random: Random, request: Request, others: Sequence[Request]) -> bytes:
    """Returns a mutated request, which may include parts of the `others`."""
    if len(request.frame) < HEADER_BYTES:
        return _noise(random, request, others)
    if request.end - request.begin >= _BATCH_BYTES_MIN and random.random() < 0.7:
        return _damaged_batch(random, request)
    return _KINDS[int(random.random() * len(_KINDS))](random, request, others)


def _damaged_batch(random: Random, request: Request) -> bytes:
    """Changes a record batch and updates its CRC, so that the broker looks deeper into it."""
    frame, begin, end = bytearray(request.frame), request.begin, request.end
    for _ in range(random.choice((1, 1, 2, 5))):
        # Half of the changes are in the header of the batch, which is smaller than its records.
        place = begin + _SIGNED_FROM
        place += int(random.random() * (_BATCH_BYTES_MIN - _SIGNED_FROM if random.random() < 0.5 else end - place))
        value = random.choice(_EXTREME_VALUES) if random.random() < 0.3 else random.randbytes(1)
        value = value[: end - place]
        frame[place : place + len(value)] = value
    signature = crc32c(bytes(frame[begin + _SIGNED_FROM : end]))
    struct.pack_into(">I", frame, begin + _CRC_AT, signature)
    return bytes(frame)


def framed(random: Random, frames: Sequence[bytes]) -> tuple[list[bytes], bool]:
    """The bytes of these requests with their lengths, as the writes of a hostile client: many in one write, or one in
    many writes. Sometimes a length is wrong: then the second value is False."""
    parts = [len(frame).to_bytes(4, "big") + frame for frame in frames]
    chance = random.random()
    if chance < 0.5:
        return [b"".join(parts)], True
    if chance < 0.85:
        return parts, True
    if chance < 0.9:
        place = int(random.random() * len(parts))
        wrong = random.choice((-1, 0, 1, 7, len(frames[place]) - 1, len(frames[place]) + 1, 2**31 - 1, 10**6))
        parts[place] = (wrong & 0xFFFFFFFF).to_bytes(4, "big") + frames[place]
        return parts, False
    data = b"".join(parts)
    writes = []
    while data:
        size = random.choice((1, 2, 3, 5, 50, 4096)) if len(writes) < 50 else len(data)
        writes.append(data[:size])
        data = data[size:]
    return writes, True
