"""Messages share frames, and large ones are sent in pieces."""

from types import SimpleNamespace

import pytest
from klamm.broker.peers.frames import FRAME_BYTES, frames_of, read_messages

pytestmark = pytest.mark.job("slow")


async def test_messages_of_every_size_arrive_intact_and_in_order() -> None:
    sizes = (1, 0, FRAME_BYTES, 5, 2 * FRAME_BYTES, 3 * FRAME_BYTES + 1, 7)
    messages = [bytes([number]) * size for number, size in enumerate(sizes)]
    frames = list(frames_of(messages))
    assert max(frame.ByteSize() for frame in frames) < FRAME_BYTES + 100

    async def read() -> object:
        return frames.pop(0) if frames else None

    received = [message async for message in read_messages(SimpleNamespace(read=read))]
    assert received == messages


def test_small_messages_share_a_frame() -> None:
    assert [len(frame.messages) for frame in frames_of([b"small"] * 1_000)] == [1_000]
