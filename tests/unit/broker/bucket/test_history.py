"""Lists and reads of a long history: few requests, bounded memory, and never a gap."""

import asyncio
from collections.abc import Callable
from functools import partial

import pytest
from harness.fake_clock import FakeClock
from harness.keyed_logs import keyed_batch
from klamm.broker.bucket import downloads, objects
from klamm.broker.bucket.downloading import BROKER, Downloading, Requester
from klamm.broker.bucket.downloads import Downloads
from klamm.broker.bucket.history import History
from klamm.broker.bucket.object_list import ObjectList
from klamm.broker.bucket.objects import ObjectWriter
from klamm.broker.bucket.store import DamagedObjectError, UnreadableObjectError
from klamm.broker.log.segments.batch_time import first_record_at
from klamm.broker.security.client_quotas import ClientQuotas
from klamm.cluster.image import MetadataImage
from klamm.proto.bucket_pb2 import ObjectFooter, RemoteLogRecord, RemoteObject
from klamm.proto.identifiers import LeaderEpoch
from klamm.proto.records.batch import batches
from klamm.proto.records.codec import build_batch, new_builder
from simulator.machine.bucket import SimulatedBucket


class Stored:
    """Objects of two batches with one record each. The epoch changes every four offsets, and times fall."""

    def __init__(self, count: int, start_offset: int = 0) -> None:
        self.store, self.clock = SimulatedBucket(), FakeClock()
        self.store.delay_s = 0
        self.entries: list[RemoteObject] = []
        for base in range(0, 2 * count, 2):
            writer = ObjectWriter(base, 0)
            for offset in (base, base + 1):
                writer.data += keyed_batch([(b"k", b"v")], base_offset=offset, timestamp=1000 - offset)
            writer.end_block(base + 2, 1000 - base, base // 4 * 2, ())
            writer.finish(f"at-{base}", self.entries, ObjectFooter())
            self.store.objects[writer.entry.key] = bytes(writer.data)
            self.entries.append(writer.entry)
        self.record = RemoteLogRecord(start_offset=start_offset, end_offset=2 * count, newest=self.entries[-2:])
        self.downloads = Downloads(self.store, self.clock, ClientQuotas(MetadataImage.empty, self.clock))
        self.history = History(lambda: self.record, self.store, self.downloads, self.clock, lambda: None)

    def read(self, offset: int, requester: Requester = BROKER) -> list[int]:
        data, _ = self.history.read(
            offset, requester, max_bytes=1000, end_offset=10**6, min_one_batch=True, large_bytes_max=0
        )
        return [header.base_offset for _, header in batches(data)]


async def patiently[T](call: Callable[[], T]) -> T:
    while True:
        try:
            return call()
        except Downloading as downloading:
            await downloading.task


async def test_a_list_needs_one_footer_for_many_objects_and_outlasts_a_damaged_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(objects, "EARLIER_MAX", 8)
    stored = Stored(26, start_offset=3)
    assert (await ObjectList.load(stored.store, stored.record)).objects == stored.entries[1:]
    assert stored.store.calls["get"] == 3
    stored.store.objects["at-48"] = stored.store.objects["at-48"][:-1]
    assert (await ObjectList.load(stored.store, stored.record)).objects == stored.entries[1:]
    del stored.store.objects["at-50"]
    with pytest.raises(UnreadableObjectError):
        await ObjectList.load(stored.store, stored.record)


@pytest.mark.parametrize(("size_bytes", "earlier_count"), [(100, 16), (100 << 10, 100), (1 << 20, 256)])
def test_a_smaller_object_names_fewer_earlier_ones(size_bytes: int, earlier_count: int) -> None:
    earlier = [RemoteObject(base_offset=offset) for offset in range(300)]
    writer = ObjectWriter(300, 0)
    writer.data += bytes(size_bytes)
    writer.end_block(301, 0, 0, ())
    writer.finish("at-300", earlier, ObjectFooter())
    assert list(objects.decode_footer("at-300", writer.data).earlier) == earlier[-earlier_count:]


async def test_every_flipped_bit_of_a_block_is_noticed() -> None:
    stored = Stored(1)
    [block], data = objects.blocks_of(stored.entries[0]), stored.store.objects["at-0"]
    for position in range(block.size_bytes):
        flipped = bytearray(data[: block.size_bytes])
        flipped[position] ^= 1
        with pytest.raises(DamagedObjectError):
            block.check(flipped)


async def test_only_a_reader_that_goes_on_gets_blocks_ahead() -> None:
    stored = Stored(30)
    await patiently(stored.history.object_list)
    stored.store.calls.clear()
    assert await patiently(lambda: stored.read(1)) == [1] and stored.store.calls["get"] == 1
    assert await patiently(lambda: stored.read(2)) == [2, 3]
    assert stored.store.calls["get"] == 18
    await stored.downloads.close()


async def test_one_reader_leaves_half_of_the_memory_free(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(downloads, "BYTES_MAX", 40 * (256 << 10))
    stored = Stored(40)
    for offset in range(0, 80, 2):
        assert await patiently(partial(stored.read, offset)) == [offset, offset + 1]
    assert stored.downloads.memory.total <= downloads.BYTES_MAX // 2


async def test_readers_take_turns_when_their_blocks_do_not_fit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(downloads, "BYTES_MAX", 256 << 10)
    stored = Stored(2)
    first, _ = await patiently(
        lambda: stored.history.read(0, max_bytes=1, end_offset=4, min_one_batch=True, large_bytes_max=0)
    )
    second = asyncio.ensure_future(patiently(lambda: stored.read(3)))
    assert first and not (await asyncio.wait([second], timeout=0.03))[0]
    stored.clock.advance(1_000)
    assert await second == [3] and stored.downloads.memory.total == 256 << 10
    stored.clock.advance(31_000)
    stored.downloads.forget_unused()
    assert stored.downloads.memory.total == 0


async def test_the_newest_record_is_found_in_an_object_that_begins_within_a_batch() -> None:
    stored, writer, builder = Stored(0), ObjectWriter(1, 0), new_builder(1000)
    for offset, timestamp in enumerate((900, 200)):
        builder.append(offset, timestamp, None, b"v", [])
    writer.data += build_batch(builder, 0)
    writer.end_block(2, 900, 0, ())
    writer.finish("at-1", [], ObjectFooter())
    stored.store.objects[writer.entry.key] = bytes(writer.data)
    stored.record = RemoteLogRecord(start_offset=1, end_offset=2, newest=[writer.entry])
    assert await patiently(lambda: stored.history.max_timestamp(2, first_record_at)) == (200, 1)


async def test_look_ups_ignore_what_is_below_the_start() -> None:
    stored = Stored(6, start_offset=3)
    history = stored.history
    assert await patiently(lambda: history.max_timestamp(12, first_record_at)) == (997, 3)
    assert await patiently(lambda: history.offset_for_timestamp(0, 12, first_record_at)) == (997, 3)
    assert await patiently(lambda: history.offset_for_timestamp(998, 12, first_record_at)) is None
    ends = [history.end_offset_for_epoch(LeaderEpoch(each)) for each in range(5)]
    assert ends == [(0, 4), (0, 4), (2, 8), (2, 8), None]


@pytest.mark.work_for_users("Downloading from the bucket")
@pytest.mark.buffers("downloads")
async def test_a_user_does_not_wait_behind_the_downloads_of_another(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(downloads, "BYTES_MAX", 8 * (256 << 10))
    stored = Stored(20)
    await patiently(stored.history.object_list)
    for offset in range(0, 40, 2):
        with pytest.raises(Downloading):
            stored.read(offset, Requester("User:eve", "eve", ""))

    # The clock stands still, so none of Eve's blocks gives way. She waits for this one too.
    assert await patiently(lambda: stored.read(38, Requester("User:ann", "ann", ""))) == [38, 39]
    assert stored.downloads.memory.held_by("User:eve") == 6 * (256 << 10)
    await stored.downloads.close()
