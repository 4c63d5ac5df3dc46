"""The sizes that suit a link, and the frames in which large messages cross it."""

import asyncio
import struct
from typing import Any

import grpc.aio
import pytest
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.proto.errors import InvalidRequestError, MessageSizeTooLargeError
from klamm.transport.pieces import (
    FIRST_PIECE_BYTES,
    MEASUREMENT_VALID_S,
    PIECE_BYTES_MAX,
    PIECE_BYTES_MIN,
    Pace,
    PieceStream,
    is_frame,
)

MESSAGE_BYTES_MAX = 10_000_000


@pytest.mark.parametrize(
    ("arrivals", "piece_bytes"),
    [
        ([(100_000, 1.0)], 25_000),
        ([(100_000, 0.001)], 200_000),  # a burst only doubles what was seen
        ([(100_000, 0.001), (10, 0.001)], 200_000),  # a small message says nothing against that
        ([(8_000_000, 0.1), (8_000_000, 20.0)], 100_000),  # the link has become narrow
        ([(10_000, 60.0)], PIECE_BYTES_MIN),
        ([(100_000_000, 0.1)], PIECE_BYTES_MAX),
    ],
)
def test_pieces_follow_the_speed_of_the_link(arrivals: list[tuple[int, float]], piece_bytes: int) -> None:
    pace = Pace()
    for size_bytes, took_s in arrivals:
        pace.note_arrival(size_bytes, took_s)
    assert pace.incoming_bytes == piece_bytes


def test_a_message_goes_as_it_is_if_it_is_small_or_the_link_was_just_found_to_be_fast() -> None:
    pace = Pace()
    assert not pace.needs_pieces(FIRST_PIECE_BYTES, 0)
    assert pace.needs_pieces(FIRST_PIECE_BYTES + 1, 0)
    pace.note_receipt(1_000_000, 0)
    assert not pace.needs_pieces(1_000_000, 1)
    assert pace.needs_pieces(1_000_001, 1)
    assert pace.needs_pieces(1_000_000, MEASUREMENT_VALID_S)


class End:
    """One end of a call. A write takes as long as the link needs for it, and then the frame is under way."""

    def __init__(self, bytes_per_s: float = 1e9, delay_s: float = 0.0) -> None:
        self.other = self
        self.arrived: asyncio.Queue[Any] = asyncio.Queue()
        self.written: list[bytes] = []
        self.progress_at_s: list[float] = []
        self.pace = Pace()
        self.pieces = PieceStream(self.pace, self, MESSAGE_BYTES_MAX, self._note_progress)
        self._bytes_per_s = bytes_per_s
        self._delay_s = delay_s

    def _note_progress(self, _: int) -> None:
        self.progress_at_s.append(asyncio.get_running_loop().time())

    async def write(self, frame: bytes) -> None:
        self.written.append(frame)
        await asyncio.sleep(max(1e-6, len(frame) / self._bytes_per_s))
        asyncio.get_running_loop().call_later(self._delay_s, self.other.arrived.put_nowait, frame)

    async def read(self) -> Any:
        return await self.arrived.get()

    async def message(self) -> Any:
        return await self.pieces.complete(await self.read())


def connected(bytes_per_s: float, delay_s: float = 0.0) -> tuple[End, End]:
    one = End(bytes_per_s, delay_s)
    other = End(bytes_per_s, delay_s)
    one.other, other.other = other, one
    return one, other


def message_of(size_bytes: int) -> bytes:
    return (b"\n" + bytes(range(251)) * (size_bytes // 251 + 1))[:size_bytes]


@pytest.mark.parametrize("size_bytes", [0, 1, FIRST_PIECE_BYTES, FIRST_PIECE_BYTES + 1, 3_000_000])
@pytest.mark.parametrize("bytes_per_s", [20_000, 1e9])
def test_messages_cross_in_both_directions_at_once(size_bytes: int, bytes_per_s: float) -> None:
    async def main(_: VirtualLoop) -> None:
        one, other = connected(bytes_per_s)
        message = message_of(size_bytes)
        writing = asyncio.gather(one.pieces.write(message), other.pieces.write(message))
        assert list(await asyncio.gather(one.message(), other.message())) == [message, message]
        await writing

    run_virtual(main)


def test_both_sides_see_progress_on_a_narrow_link() -> None:
    async def main(_: VirtualLoop) -> None:
        sender, receiver = connected(20_000, delay_s=0.05)
        receipts = asyncio.create_task(sender.message())
        await asyncio.gather(sender.pieces.write(message_of(1_000_000)), receiver.message())
        for end in (sender, receiver):
            times = end.progress_at_s
            assert len(times) > 100 and max(map(float.__sub__, times[1:], times, strict=False)) < 2
        assert receiver.pace.response_bytes < 100_000
        receipts.cancel()

    run_virtual(main)


@pytest.mark.parametrize("delay_s", [0.0, 0.6])
def test_a_fast_link_soon_carries_whole_messages_however_long_it_is(delay_s: float) -> None:
    async def main(_: VirtualLoop) -> None:
        sender, receiver = connected(1e9, delay_s)
        receipts = asyncio.create_task(sender.message())
        message = message_of(4_000_000)
        for _attempt in range(2):
            sender.written.clear()
            await asyncio.gather(sender.pieces.write(message), receiver.message())
            await asyncio.sleep(delay_s + 0.01)
        assert sender.written == [message]
        receipts.cancel()

    run_virtual(main)


def header(size_bytes: int) -> bytes:
    return struct.pack(">BI", 0, size_bytes)


@pytest.mark.parametrize(
    ("frames", "error"),
    [
        ([b"\x01piece"], InvalidRequestError),
        ([b"\x00"], InvalidRequestError),
        ([b"\x02too long"], InvalidRequestError),
        ([header(3), b"\x01four"], InvalidRequestError),
        ([header(100_000), b"\x01tiny"], InvalidRequestError),  # each would take many times its size
        ([header(100_000), header(100_000)], InvalidRequestError),
        ([header(100_000), b"\nan ordinary message"], InvalidRequestError),
        ([header(MESSAGE_BYTES_MAX + 1)], MessageSizeTooLargeError),
    ],
)
def test_frames_that_make_up_no_message_are_refused(frames: list[bytes], error: type[Exception]) -> None:
    async def main(_: VirtualLoop) -> None:
        end = End()
        for frame in frames:
            end.arrived.put_nowait(frame)
        assert is_frame(frames[0])
        with pytest.raises(error):
            await end.message()

    run_virtual(main)


def test_a_message_that_was_truncated_is_dropped() -> None:
    async def main(_: VirtualLoop) -> None:
        end, _other = connected(1e9)
        for frame in (header(100_000), b"\x01" + bytes(50_000), grpc.aio.EOF):
            end.arrived.put_nowait(frame)
        assert await end.message() is grpc.aio.EOF

    run_virtual(main)
