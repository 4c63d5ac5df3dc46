"""A backup in a directory has the records and the offsets of one cut, and waits for no open transaction."""

import asyncio
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from klamm.broker.cuts.backup import BackupCuts
from klamm.client import AsyncAdmin, AsyncProducer, KafkaConfigurationError, KafkaError, NewTopic, TopicPartition
from klamm.operations.archive import backup, topic_copier
from klamm.operations.archive.archive import Archive
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.cut import take_cut
from klamm.operations.archive.reader import Reader
from klamm.operations.archive.restore import restore
from klamm.proto.records.transaction_marker import closing_marker
from klamm.proto.rounds_pb2 import RoundRequest
from simulator.worlds.folder_backup import ORDERS, Operator, manifest_in, run

INVOICES = [TopicPartition("invoices", number) for number in range(3)]


def values_in(folder: Path, partition: TopicPartition) -> list[bytes | None]:
    (topic,) = [topic for topic in manifest_in(folder).topics if topic.name == partition.topic]
    assert Archive(folder).damage(topic) == []
    return [record.value for record in Archive(folder).partition_of(topic, partition.partition).records()]


def billed_in(folder: Path) -> int:
    return sum(offset for _, _, offset in manifest_in(folder).groups.get("billing", ()))


async def bill(producer: AsyncProducer, number: int) -> None:
    await producer.begin_transaction()
    for partition in INVOICES:
        await producer.send("invoices", b"%d" % number, partition=partition.partition)
    await producer.send_offsets_to_transaction({ORDERS: number + 1}, "billing")
    await producer.commit_transaction()


@pytest.mark.rules("B14")
@pytest.mark.parametrize("has_open_transaction", [False, True])
def test_each_backup_beside_a_service_has_its_results_with_its_offsets(
    has_open_transaction: bool, tmp_path: Path
) -> None:
    async def test(me: Operator) -> None:
        is_done = False

        async def serve() -> None:
            async with AsyncProducer(**me.settings, transactional_id="billing") as producer:
                number = 0
                while not is_done:
                    await bill(producer, number)
                    number += 1

        async with AsyncProducer(**me.settings, transactional_id="slow") as slow:
            if has_open_transaction:
                await slow.begin_transaction()
                await slow.send_and_wait("invoices", b"open", partition=0)
            service = asyncio.create_task(serve())
            billed = 0
            while billed < 10:
                copied = await back_up(tmp_path, **me.settings)
                assert (copied.skipped, copied.renamed, copied.missed) == ([], {}, 0)
                billed = billed_in(tmp_path)
                for partition in INVOICES:
                    assert values_in(tmp_path, partition) == [b"%d" % number for number in range(billed)]
            is_done = True
            await service

    run(tmp_path, test, brokers=3)


@pytest.mark.parametrize("commits", [True, False])
def test_a_later_backup_adds_a_transaction_that_was_open_if_it_has_committed(commits: bool, tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await me.write([0])
        async with AsyncProducer(**me.settings, transactional_id="slow") as slow:
            await slow.begin_transaction()
            for first in (1, 4):
                await slow.send_and_wait("orders", b"slow")
                await me.write([first], "commit")
                await me.write([first + 1], "abort")
                await me.write([first + 2])
                assert (await back_up(tmp_path, **me.settings)).skipped == []
            assert values_in(tmp_path, ORDERS) == [b"%03d" % number * 30 for number in (0, 1, 3, 4, 6)]
            await (slow.commit_transaction() if commits else slow.abort_transaction())
        await me.write([7])

        before = await me.back_up_and_delete()

        assert manifest_in(tmp_path).topics[1].open_from == {}
        assert await me.restore() == (8 if commits else 6)
        assert await me.log() == before

    run(tmp_path, test)


def test_records_after_an_open_transaction_stay_in_the_backup_when_the_cluster_deletes_them(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        async with AsyncProducer(**me.settings, transactional_id="slow") as slow:
            await slow.begin_transaction()
            await slow.send_and_wait("orders", b"slow")
            await me.write([1, 2])
            await back_up(tmp_path, **me.settings)
            await slow.commit_transaction()
        await me.admin.delete_records({ORDERS: 2})

        copied = await back_up(tmp_path, **me.settings)

        assert values_in(tmp_path, ORDERS) == [b"001" * 30, b"002" * 30]
        assert list(copied.gaps) == ["orders"]

    run(tmp_path, test)


@pytest.mark.parametrize("error", [InterruptedError(), KafkaError("no luck")], ids=["interrupted", "failed"])
def test_offsets_are_not_saved_without_their_results(
    error: Exception, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise error

    async def test(me: Operator) -> None:
        async with AsyncProducer(**me.settings, transactional_id="billing") as producer:
            await bill(producer, 0)
            await back_up(tmp_path, **me.settings)
            await bill(producer, 1)
        with monkeypatch.context() as patch:
            patch.setattr(Reader, "before_open", fail)
            await asyncio.gather(back_up(tmp_path, **me.settings), return_exceptions=True)
        assert (billed_in(tmp_path), values_in(tmp_path, INVOICES[0])) == (1, [b"0"])
        assert all(topic.has_old_offsets for topic in manifest_in(tmp_path).topics)

        await back_up(tmp_path, **me.settings)

        assert (billed_in(tmp_path), values_in(tmp_path, INVOICES[0])) == (2, [b"0", b"1"])
        assert not (await restore(tmp_path, **me.settings)).has_old_offsets

    run(tmp_path, test)


def test_commits_go_on_if_a_cut_is_never_released(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    take_step = BackupCuts.take_step
    is_held = []

    async def hang_while_holding(cuts: BackupCuts, request: RoundRequest) -> Any:
        if request.step == RoundRequest.TAKE_ENDS:
            is_held.append(cuts._transactions.hold.is_held)
            await asyncio.Event().wait()
        return await take_step(cuts, request)

    async def test(me: Operator) -> None:
        async with AsyncProducer(**me.settings, transactional_id="billing") as producer:
            await bill(producer, 0)
            monkeypatch.setattr(BackupCuts, "take_step", hang_while_holding)
            cutting = asyncio.create_task(take_cut(me.admin))
            while not is_held:
                await me.admin.list_topics()
            await bill(producer, 1)
            assert (is_held, cutting.done()) == ([True], False)
            cutting.cancel()

    run(tmp_path, test)


def test_a_backup_fails_if_compaction_has_passed_its_cut(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    marks = topic_copier.compaction_marks

    async def test(me: Operator) -> None:
        settings = {"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0"}
        await me.admin.create_topics([NewTopic("totals", 1, 1, topic_configs=settings)])
        totals = TopicPartition("totals", 0)
        repair = topic_copier.repair

        async def compact_first(*arguments: Any) -> Any:
            while (await marks(me.admin, [totals]))[totals] < 2:
                await producer.send_and_wait("totals", b"new", b"key")
                await asyncio.sleep(2)
            return await repair(*arguments)

        async with AsyncProducer(**me.settings) as producer:
            await producer.send_and_wait("totals", b"old", b"key")
            monkeypatch.setattr(topic_copier, "repair", compact_first)
            copied = await back_up(tmp_path, ["totals"], **me.settings)
        assert copied.skipped[0].startswith("totals-0: it was compacted during the backup")
        assert (await back_up(tmp_path, ["totals"], **me.settings)).skipped == []
        assert b"new" in values_in(tmp_path, totals)

    run(tmp_path, test)


def test_a_backup_fails_if_streams_purges_records_of_its_cut(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shuffled = TopicPartition("counts-repartition", 0)
    repair = topic_copier.repair

    async def test(me: Operator) -> None:
        async def process_and_purge_first(*arguments: Any) -> Any:
            await me.admin.alter_consumer_group_offsets("billing", {shuffled: 1})
            await me.admin.delete_records({shuffled: 1})
            return await repair(*arguments)

        await me.admin.create_topics([NewTopic(shuffled.topic, 1, 1)])
        await me.admin.alter_consumer_group_offsets("billing", {shuffled: 0})
        async with AsyncProducer(**me.settings) as producer:
            await producer.send_and_wait(shuffled.topic, b"record")
        monkeypatch.setattr(topic_copier, "repair", process_and_purge_first)

        copied = await back_up(tmp_path, **me.settings)

        assert copied.skipped[0] == "counts-repartition-0: its records were deleted during the backup; run it again"
        assert manifest_in(tmp_path).groups == {}
        assert (await back_up(tmp_path, **me.settings)).skipped == []

    run(tmp_path, test)


@pytest.mark.parametrize("is_processed", [True, False])
def test_records_that_are_trimmed_after_the_cut_fail_a_backup_only_if_a_group_has_processed_them(
    is_processed: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    compare = backup.compare

    async def test(me: Operator) -> None:
        async def trim_first(*arguments: Any) -> Any:
            if is_processed:
                async with AsyncProducer(**me.settings, transactional_id="billing") as producer:
                    await bill(producer, 0)
            await me.admin.delete_records({ORDERS: 1})
            return await compare(*arguments)

        await me.write([0, 1])
        await me.admin.alter_consumer_group_offsets("billing", {ORDERS: 0})
        monkeypatch.setattr(backup, "compare", trim_first)

        copied = await back_up(tmp_path, **me.settings)

        if is_processed:
            assert copied.skipped[0] == "orders-0: its records were deleted during the backup; run it again"
            assert manifest_in(tmp_path).groups == {}
        else:
            assert (copied.skipped, list(manifest_in(tmp_path).groups)) == ([], ["billing"])

    run(tmp_path, test)


def test_an_internal_topic_is_copied_if_it_is_named(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        await me.admin.alter_consumer_group_offsets("billing", {ORDERS: 0})

        copied = await back_up(tmp_path, ["__consumer_offsets"], **me.settings)

        assert copied.skipped == []
        assert copied.records > 0

    run(tmp_path, test)


def test_a_backup_says_when_it_cannot_rule_out_compaction(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(me: Operator) -> None:
        await me.admin.create_topics([NewTopic("totals", 1, 1, topic_configs={"cleanup.policy": "compact"})])
        async with AsyncProducer(**me.settings) as producer:
            await producer.send_and_wait("totals", b"total", b"key")
        monkeypatch.setattr(topic_copier, "compaction_marks", AsyncMock(return_value={}))

        copied = await back_up(tmp_path, **me.settings)

        assert copied.skipped == [
            "totals-0: its leader has changed and cannot say whether it was compacted; run the backup again",
        ]
        assert values_in(tmp_path, TopicPartition("totals", 0)) == [b"total"]

    run(tmp_path, test)


def test_a_backup_of_some_topics_does_not_leave_others_at_an_earlier_cut(tmp_path: Path) -> None:
    async def test(me: Operator) -> None:
        async with AsyncProducer(**me.settings, transactional_id="billing") as producer:
            await bill(producer, 0)
            await back_up(tmp_path, **me.settings)
            await bill(producer, 1)
        manifest = manifest_in(tmp_path)

        with pytest.raises(KafkaConfigurationError, match=r"also has invoices.*another directory"):
            await back_up(tmp_path, ["orders"], **me.settings)

        assert manifest_in(tmp_path) == manifest
        await back_up(tmp_path, ["orders", "invoices"], **me.settings)
        assert (billed_in(tmp_path), values_in(tmp_path, INVOICES[0])) == (2, [b"0", b"1"])

    run(tmp_path, test)


@pytest.mark.parametrize("new", ["topic", "partition"])
def test_a_backup_does_not_trust_a_list_of_topics_that_is_older_than_its_cut(
    new: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    describe_topics = AsyncAdmin.describe_topics

    async def test(me: Operator) -> None:
        async def ask_a_slow_broker(admin: AsyncAdmin, *names: Any, broker_id: int | None = None) -> Any:
            return await describe_topics(admin, *names, broker_id=broker_id) if names or broker_id else stale

        async with AsyncProducer(**me.settings, transactional_id="billing") as producer:
            await bill(producer, 0)
        invoices, orders = [topic for topic in await me.admin.describe_topics() if not topic.is_internal]
        stale = [orders] if new == "topic" else [invoices._replace(partitions=invoices.partitions[:2]), orders]
        monkeypatch.setattr(AsyncAdmin, "describe_topics", ask_a_slow_broker)

        assert (await back_up(tmp_path, **me.settings)).skipped == []
        assert values_in(tmp_path, INVOICES[2]) == [b"0"]

    run(tmp_path, test)


def test_offsets_stay_behind_while_a_topic_that_may_have_their_results_is_hidden(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def cut_with_hidden(admin: AsyncAdmin) -> Any:
        cut = await take_cut(admin)
        cut.hidden_topics = 1
        return cut

    async def test(me: Operator) -> None:
        async with AsyncProducer(**me.settings, transactional_id="billing") as producer:
            await bill(producer, 0)
            await back_up(tmp_path, **me.settings)
            await bill(producer, 1)
        monkeypatch.setattr(backup, "take_cut", cut_with_hidden)

        (skipped,) = (await back_up(tmp_path, **me.settings)).skipped

        assert "offsets of groups" in skipped
        assert billed_in(tmp_path) == 1

    run(tmp_path, test)


def test_a_whole_restore_knows_what_was_hidden_from_the_backup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def cut_with_hidden(admin: AsyncAdmin) -> Any:
        cut = await take_cut(admin)
        cut.hidden_topics = 2
        cut.hidden_groups = 1
        return cut

    async def hidden(me: Operator, *topics: str) -> tuple[int, int]:
        restored = await restore(tmp_path, topics, **me.settings)
        return restored.hidden_topics, restored.hidden_groups

    async def test(me: Operator) -> None:
        with monkeypatch.context() as patch:
            patch.setattr(backup, "take_cut", cut_with_hidden)
            await back_up(tmp_path, **me.settings)
        assert (await hidden(me), await hidden(me, "orders")) == ((2, 1), (0, 0))

        await back_up(tmp_path, **me.settings)

        assert await hidden(me) == (0, 0)

    run(tmp_path, test)


def test_a_backup_of_a_copy_that_is_behind_compaction_says_to_let_it_catch_up(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    totals = TopicPartition("totals", 0)
    repair = topic_copier.repair

    async def test(me: Operator) -> None:
        settings = {"cleanup.policy": "compact", "klamm.copy.of": "primary"}
        await me.admin.create_topics([NewTopic("totals", 1, 1, topic_configs=settings)])
        (topic,) = await me.admin.describe_topics(["totals"])

        async def append_with_gap_first(*arguments: Any) -> Any:
            await me.admin.append_copy(totals, topic.topic_id, 3, closing_marker(5, leader_epoch=0))
            return await repair(*arguments)

        await me.admin.append_copy(totals, topic.topic_id, 0, closing_marker(2, leader_epoch=0))
        with monkeypatch.context() as patch:
            patch.setattr(topic_copier, "repair", append_with_gap_first)
            copied = await back_up(tmp_path, ["totals"], **me.settings)

        assert copied.skipped[0].endswith("run the backup again when the copier has caught up")
        assert (await back_up(tmp_path, ["totals"], **me.settings)).skipped == []

    run(tmp_path, test)
