"""What every broker notices about its clients, and the limits of what it keeps."""

import logging
from collections.abc import Iterable

import pytest
from harness.fake_clock import FakeClock
from klamm.broker.access.client_warnings import CLIENTS_MAX, KEPT_MS, SERIES_MAX, ClientWarnings
from klamm.broker.access.client_watch import PRODUCERS_PER_MINUTE_MAX, SINGLE_COMMITS_MAX, ClientWatch
from klamm.broker.groups.group_request import OffsetCommitRequest, OffsetToCommit
from klamm.broker.replication.partition_request import ProduceOutcome
from klamm.cluster.image import MetadataImage
from klamm.node.process.bounded_log import LINES_MAX
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import Offset

INVALID = ProduceOutcome(ErrorCode.INVALID_RECORD)


class Broker:
    def __init__(self) -> None:
        self.clock = FakeClock()
        self.warnings = ClientWarnings(self.clock)

    def watch(self, client_id: str = "shop", library: str = "", host: str = "10.0.0.1") -> ClientWatch:
        return ClientWatch(self.warnings, MetadataImage.empty, client_id, library, host)

    def commit(self, offsets: Iterable[int], pause_ms: int = 1) -> None:
        for offset in offsets:
            entry = OffsetToCommit("orders", 0, Offset(offset), None, "")
            self.watch().committed(OffsetCommitRequest("billing", 1, "member", None, (entry,)), [ErrorCode.NONE])
            self.clock.advance(pause_ms)

    @property
    def kinds(self) -> list[str]:
        return [finding.kind for finding in self.warnings.current()]


def test_a_mistake_is_logged_once_a_day_and_counted_each_time(caplog: pytest.LogCaptureFixture) -> None:
    broker = Broker()
    for number in range(3):
        broker.watch(f"kafka-python-producer-{number}").produced("orders", INVALID)
    assert [finding.count for finding in broker.warnings.current()] == [3]
    (line,) = caplog.messages
    assert line.startswith("client_warning kind=refused_records client_id='kafka-python-producer-*' host=10.0.0.1")
    broker.clock.advance(KEPT_MS + 1)
    assert broker.kinds == []
    broker.watch("kafka-python-producer-1").produced("orders", INVALID)
    assert len(caplog.messages) == 2 and broker.warnings.counts.total() == 4


def test_made_up_client_ids_fill_neither_memory_nor_log(caplog: pytest.LogCaptureFixture) -> None:
    broker = Broker()
    broker.watch().sent_old_version("Fetch", 0, 4)
    with caplog.at_level(logging.WARNING):
        for number in range(SERIES_MAX + 100):
            watch = broker.watch(f"{number}\n%s{{}}" + "x" * 30_000)
            watch.produced("t" * 30_000, INVALID)
            watch.got_producer_id()
    assert broker.kinds.count("refused_records") == CLIENTS_MAX and "old_client" in broker.kinds
    assert len(broker.warnings._series) == SERIES_MAX
    assert len(caplog.messages) == LINES_MAX
    assert all(line.isprintable() and len(line) < 1500 for line in caplog.messages)


@pytest.mark.parametrize(
    ("library", "outcome", "is_warned"),
    [
        ("klamm", ProduceOutcome(ErrorCode.MESSAGE_TOO_LARGE), True),
        ("klamm", ProduceOutcome(ErrorCode.MESSAGE_TOO_LARGE, is_divisible=True), False),
        ("librdkafka 2.16", ProduceOutcome(ErrorCode.MESSAGE_TOO_LARGE, is_divisible=True), True),
        ("librdkafka 2.16", ProduceOutcome(ErrorCode.NOT_LEADER_OR_FOLLOWER), False),
    ],
)
def test_only_a_refusal_for_good_counts(library: str, outcome: ProduceOutcome, is_warned: bool) -> None:
    broker = Broker()
    broker.watch(library=library).produced("orders", outcome)
    assert bool(broker.kinds) is is_warned


def test_many_producers_count_only_from_one_host_within_a_minute() -> None:
    broker = Broker()
    for number in range(2 * PRODUCERS_PER_MINUTE_MAX):
        broker.watch(host=f"10.0.0.{number}").got_producer_id()
        broker.watch("hourly").got_producer_id()
        broker.clock.advance(1000)
    assert broker.kinds == []
    for _ in range(PRODUCERS_PER_MINUTE_MAX):
        broker.watch().got_producer_id()
    assert broker.kinds == ["producer_per_record"]


@pytest.mark.parametrize(("step", "pause_ms", "kinds"), [(1, 1, ["commit_per_record"]), (2, 1, []), (1, 1000, [])])
def test_a_commit_for_each_record_counts_only_if_they_come_fast(step: int, pause_ms: int, kinds: list[str]) -> None:
    broker = Broker()
    broker.commit(range(0, step * (SINGLE_COMMITS_MAX + 1), step), pause_ms)
    assert broker.kinds == kinds


@pytest.mark.parametrize(
    ("client_id", "setting"),
    [("Telegraf", "kafka_version"), ("rdkafka", "api.version.request"), ("kafka-python-1.3.5", "api_version")],
)
def test_an_old_client_is_told_the_setting_of_its_library(client_id: str, setting: str) -> None:
    broker = Broker()
    for api, version, oldest in (("Produce", 2, 3), ("Fetch", 3, 4)):
        broker.watch(client_id).sent_old_version(api, version, oldest)
    (finding,) = broker.warnings.current()
    assert client_id in finding.warning.message and setting in finding.warning.remedy
