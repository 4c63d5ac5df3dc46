"""`klamm verify` on real logs: what may differ between replicas, and what may not."""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest
from harness.keyed_logs import COMPACTED, TOPIC_ID, CleanedDisk, Pair, append_keyed
from harness.log_builder import end
from harness.virtual_loop import run_virtual
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.views import digest
from klamm.broker.rpc.replicas import digest_replica
from klamm.operations.verify import partition as walking
from klamm.operations.verify.findings import FINDINGS_MAX, Finding, PartitionResult, Verification
from klamm.operations.verify.partition import PartitionWalk
from klamm.proto.digest_pb2 import DigestReplicaRequest, DigestReplicaResponse
from klamm.proto.errors import NodeNotReadyError
from klamm.proto.identifiers import Offset

PLAIN = replace(COMPACTED, compacted=False)


class Replicas:
    """Three replicas, each with segments of another size."""

    def __init__(self, config: LogConfig) -> None:
        sizes = {1: 300, 2: 500, 3: 700}
        self.disks = {each: CleanedDisk(config=replace(config, segment_bytes=size)) for each, size in sizes.items()}
        self.down: set[int] = set()
        self.calls: list[DigestReplicaRequest] = []

    def write(self, *pairs: Pair, on: Iterable[int] = (1, 2, 3), **batch: Any) -> None:
        for broker in on:
            append_keyed(self.disks[broker].log, *pairs, **batch)

    def fill(self, count: int, key: Callable[[int], int] = lambda number: number) -> None:
        for number in range(count):
            self.write((b"key-%d" % key(number), b"a"), (b"key-%d" % key(number + 1), b"b"))

    async def ask(self, broker: int, request: DigestReplicaRequest) -> DigestReplicaResponse:
        if broker in self.down:
            raise NodeNotReadyError("it is down")
        self.calls.append(request)
        disk = self.disks[broker]
        committed = Offset(disk.log.log_end_offset if disk.high_watermark is None else disk.high_watermark)
        replica = SimpleNamespace(
            log=disk.log,
            start_offset=disk.log.log_start_offset,
            topic_id_partition=SimpleNamespace(topic_id=TOPIC_ID),
            high_watermark=committed,
            last_stable_offset=disk.log.last_stable_offset(committed),
        )
        partitions: Any = SimpleNamespace(get=lambda *_: replica)
        return await digest_replica(partitions, request)

    def verify(self, between_steps: Callable[[int], object] = lambda _: None) -> PartitionResult:
        walk = PartitionWalk(PartitionResult("topic", 0, (1, 2, 3)), TOPIC_ID.bytes, (1, 2, 3), self.ask)
        run_virtual(lambda _: walk.begin())
        steps = 0
        while run_virtual(lambda _: walk.step()):
            between_steps(steps)
            steps += 1
        return walk.result


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(digest, "READ_BYTES_MAX", 400)
    monkeypatch.setattr(digest, "ENTRIES_MAX", 7)


def test_equal_replicas_with_other_segments_send_only_digests() -> None:
    replicas = Replicas(PLAIN)
    replicas.fill(30)
    result = replicas.verify()
    assert (result.ok, result.findings, result.end_offset) == (True, [], 60)
    assert result.read_bytes == 3 * replicas.disks[1].log.size_bytes
    assert len(replicas.calls) > 15 and not any(call.with_entries for call in replicas.calls)


@pytest.mark.parametrize("other", [{"timestamp": 2_000}, {"epoch": 1}])
def test_a_difference_is_narrowed_down_to_its_offsets_and_its_replica(other: dict[str, Any]) -> None:
    replicas = Replicas(PLAIN)
    replicas.fill(11)
    for _ in range(2):
        replicas.write((b"k", b"v"), on=(1, 3))
        replicas.write((b"k", b"v"), on=(2,), **other)
    for _ in range(10):
        replicas.write((b"k", b"v"), epoch=1)
    result = replicas.verify()
    assert (result.ok, result.findings) == (False, [Finding("different", (2,), 22, 24, (1, 3))])


def test_retention_and_producers_may_go_on() -> None:
    replicas = Replicas(PLAIN)
    replicas.fill(30)
    replicas.disks[2].log.advance_log_start_to(Offset(5))  # within a batch

    def meanwhile(step: int) -> None:
        replicas.write((b"new", b"record"))
        replicas.disks[step % 3 + 1].log.advance_log_start_to(Offset(min(60, 13 * step)))

    result = replicas.verify(meanwhile)
    assert (result.ok, result.end_offset) == (True, 60)


def test_a_replica_that_is_behind_or_down_is_named() -> None:
    replicas = Replicas(PLAIN)
    replicas.fill(30)
    replicas.disks[2].high_watermark, replicas.down = 20, {3}
    result = replicas.verify()
    assert result.findings == [Finding("not_compared", (3,), reason="it is down"), Finding("behind", (2,), 20, 60)]
    assert not result.ok


def test_damage_that_is_not_repaired_is_named_and_the_rest_is_compared() -> None:
    replicas = Replicas(PLAIN)
    replicas.fill(30)
    replicas.write((b"k", b"v"), on=(1, 2))
    replicas.write((b"k", b"other"), on=(3,))
    first = next(iter(replicas.disks[2].log.segments))
    replicas.disks[2].disk.flip_bit(first.path, 8 * 70)
    assert replicas.verify().findings == [Finding("damaged", (2,), 0, 2), Finding("different", (3,), 60, 61, (1, 2))]


def test_damaged_replicas_are_waited_for_at_the_same_time() -> None:
    replicas = Replicas(PLAIN)
    replicas.fill(1)
    for each in replicas.disks.values():
        each.disk.flip_bit(next(iter(each.log.segments)).path, 8 * 70)
    walk = PartitionWalk(PartitionResult("topic", 0, (1, 2, 3)), TOPIC_ID.bytes, (1, 2, 3), replicas.ask)

    async def waited_s() -> float:
        await walk.begin()
        began_s = asyncio.get_running_loop().time()
        await walk.step()
        return asyncio.get_running_loop().time() - began_s

    assert run_virtual(lambda _: waited_s()) == pytest.approx(walking.WAIT_S_MAX, abs=1)
    assert walk.result.findings == [Finding("damaged", (broker,), 0, 2) for broker in (1, 2, 3)]


@pytest.mark.parametrize("config", [PLAIN, COMPACTED])
def test_replicas_must_agree_on_what_was_aborted(config: LogConfig) -> None:
    replicas = Replicas(config)
    replicas.write((b"k", b"v"), producer_id=7, sequence=0, transactional=True)
    for disk in replicas.disks.values():
        end(disk.log, 7, commits=False)
    assert replicas.verify().ok
    replicas.disks[3].log.derived.aborted._indexes.clear()
    assert replicas.verify().findings == [Finding("different", (3,), 0, 1, (1, 2))]


def compacted_replicas() -> Replicas:
    """With tombstones, an aborted and an open transaction, and a compressed batch."""
    replicas = Replicas(COMPACTED)
    replicas.write((b"only", b"once"), (b"gone", b"soon"), compression=1)
    replicas.write((b"only", b"aborted"), producer_id=7, sequence=0, transactional=True)
    for disk in replicas.disks.values():
        end(disk.log, 7, commits=False)
    replicas.write((b"gone", None), (b"stays", b"beside the tombstone"))
    replicas.fill(30, key=lambda number: number % 4)
    return replicas


def clean_fully(disk: CleanedDisk) -> None:
    """Until tombstones and markers are gone, too."""
    for _ in range(3):
        disk.clean()
        disk.clock.advance(2 * COMPACTED.delete_retention_ms)


def test_replicas_may_be_compacted_to_any_degree() -> None:
    replicas = compacted_replicas()
    replicas.write((b"only", b"undecided"), producer_id=8, sequence=0, transactional=True)
    assert replicas.disks[1].clean()
    clean_fully(replicas.disks[2])
    assert replicas.disks[2].log.size_bytes < replicas.disks[3].log.size_bytes / 2
    result = replicas.verify()
    assert (result.findings, result.end_offset) == ([], 66)


@pytest.mark.parametrize("when", range(6))
@pytest.mark.parametrize("cleaned", [(1,), (2, 3), (1, 2, 3)])
@pytest.mark.job("slow")
def test_compaction_may_act_on_records_that_come_during_the_walk(when: int, cleaned: tuple[int, ...]) -> None:
    replicas = compacted_replicas()

    def meanwhile(step: int) -> None:
        if step == when:
            replicas.write((b"only", None))
            replicas.fill(12, key=lambda number: number % 4)
            for broker in cleaned:
                clean_fully(replicas.disks[broker])

    assert replicas.verify(meanwhile).findings == []


def test_a_deleted_key_that_one_replica_still_has_is_found() -> None:
    replicas = Replicas(COMPACTED)
    replicas.write((b"gone", b"soon"))
    replicas.write((b"gone", None), on=(1, 2))
    replicas.write((b"key-0", b"in place of the tombstone"), on=(3,))
    replicas.fill(30, key=lambda number: number % 4)
    for disk in replicas.disks.values():
        clean_fully(disk)
    assert replicas.verify().findings == [Finding("lacking", (1, 2), 0, 1, (3,))]


def test_keys_that_one_replica_has_lost_are_one_range() -> None:
    replicas = Replicas(COMPACTED)
    for number in range(5):
        replicas.write((b"lost-%d" % number, b"v"), on=(1, 2))
        replicas.write((b"key-0", b"v"), on=(3,))
        replicas.write((b"key-1", b"v"))
    replicas.fill(30, key=lambda number: number % 4)
    for disk in replicas.disks.values():
        clean_fully(disk)
    assert replicas.verify().findings == [Finding("lacking", (3,), 0, 9, (1, 2))]


def test_the_memory_for_suspects_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(walking, "SUSPECT_KEYS_MAX", 2)
    replicas = compacted_replicas()
    clean_fully(replicas.disks[1])
    assert [finding.kind for finding in replicas.verify().findings] == ["not_compared"]


def test_a_user_who_sees_no_topic_is_not_told_that_all_is_intact() -> None:
    assert Verification(()).summary == "Nothing was checked: there is no topic, or none that you may describe."


def test_the_wording() -> None:
    results = [PartitionResult("orders", number, (1, 2)) for number in range(2)]
    assert (
        Verification(tuple(results)).summary
        == "Checked 4 replicas of 2 partitions (0.0 MB): all are intact and identical."
    )
    results[0].add(Finding("repaired", (1,), 5, 9))
    assert Verification(tuple(results)).ok
    for result in results:
        result.add(Finding("not_compared", (2,), reason="it is down"))
    for number in range(FINDINGS_MAX):
        results[1].add(Finding("different", (1,), 2 * number, 2 * number + 1, (2,)))
    lines = Verification(tuple(results)).to_json()["findings"]
    assert lines[:2] + lines[-2:] == [
        "orders-0, offsets 5 to 8 on broker-1: damaged, and now repaired from another replica",
        "orders-1, offset 0: broker-1 and broker-2 have different records",
        "orders-1, and 1 more finding",
        "2 partitions, broker-2: not compared: it is down",
    ]
