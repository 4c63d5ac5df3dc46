"""Every table at 80 columns, with long names and long hosts: nothing is cut, and what must not be too wide is not."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any
from uuid import UUID

import pytest
from klamm.client.structs import (
    BrokerInfo,
    ClusterInfo,
    GroupDescription,
    GroupListing,
    LogDirInfo,
    MemberDescription,
    OffsetAndMetadata,
    OffsetAndTimestamp,
    PartitionInfo,
    Reassignment,
    TopicInfo,
)
from klamm.deploy.cli import groups, partitions, topics
from klamm.deploy.terminal import output
from klamm.proto.identifiers import TopicPartition

WIDTH = 80
TOPIC = "payments.settlement.europe.invoices-by-customer-and-month.v2"
GROUP = "billing-service-production-europe-west-1-consumer-group"
MEMBER = "billing-service-7d9f6c5b8-x2x9p-5f0b8c27-c1f7-4b1c-9d0b-8a37e5f0b8c2"
INSTANCE = "billing-service-7d9f6c5b8-x2x9p.billing.production.svc"
HOST = "broker-1.kafka-headless.production.svc.cluster.example.com"
PARTITION = TopicPartition(TOPIC, 0)
INFO = PartitionInfo(TOPIC, 0, 1001, 7, (1001, 1002, 1003, 1004), (1001,), (1002,), 1, (1004,), (1002,), (1003,))
MEMBERS = (MemberDescription(MEMBER, INSTANCE, INSTANCE, HOST, (TOPIC,), (PARTITION, TopicPartition(TOPIC, 1))),)


class LongNames:
    """An admin client of a cluster in which everything has a long name."""

    def describe_topics(self, _: object = None) -> list[TopicInfo]:
        return [TopicInfo(TOPIC, UUID(int=1), False, (INFO,))]

    def list_topics(self) -> list[str]:
        return [TOPIC]

    def describe_configs(self, resources: list[Any]) -> dict[Any, list[Any]]:
        return {resource: [] for resource in resources}

    def describe_cluster(self) -> ClusterInfo:
        endpoints = {"GRPC": f"{HOST}:9192", "KAFKA": f"kafka.{HOST}:9092"}
        broker = BrokerInfo(1001, HOST, 9192, "europe-west1-b", 123456, True, False, endpoints)
        return ClusterInfo("id", 1, (broker,), None, 1)

    def describe_log_dirs(self) -> dict[int, LogDirInfo]:
        return {1001: LogDirInfo("/var/lib/klamm", None, None, {PARTITION: 123_456_789})}

    def list_consumer_groups(self, _: object = None) -> list[GroupListing]:
        return [GroupListing(GROUP, "consumer", "PreparingRebalance", "consumer")]

    def describe_consumer_groups(self, _: object) -> dict[str, GroupDescription]:
        described = GroupDescription(GROUP, "Empty", "consumer", "consumer", "uniform", f"{HOST}:9192", MEMBERS)
        return {GROUP: described}

    def list_consumer_group_offsets(self, _: object) -> dict[TopicPartition, OffsetAndMetadata]:
        return {PARTITION: OffsetAndMetadata(12345678)}

    def list_offsets(self, wanted: dict[TopicPartition, int]) -> dict[TopicPartition, OffsetAndTimestamp]:
        return {partition: OffsetAndTimestamp(12345999 if at == -1 else 0, 0, 0) for partition, at in wanted.items()}

    def list_partition_reassignments(self) -> dict[TopicPartition, Reassignment]:
        return {PARTITION: Reassignment(PARTITION, INFO.replicas, (1004,), (1002,))}

    def elect_leaders(self, _: object, **__: object) -> dict[TopicPartition, None]:
        return {PARTITION: None}


@pytest.fixture(autouse=True)
def narrow(monkeypatch: pytest.MonkeyPatch) -> None:
    @contextmanager
    def connected(_: object) -> Iterator[LongNames]:
        yield LongNames()

    monkeypatch.setattr(output, "terminal_width", lambda: WIDTH)
    for module in (groups, partitions, topics):
        monkeypatch.setattr(module, "connected_admin", connected)


EARLIEST = groups.Reset(offset=12345700)
TABLES: dict[str, tuple[Callable[[], None], tuple[str, ...]]] = {
    "topics list": (lambda: topics.list_all(None, False), (TOPIC,)),
    "topics describe": (lambda: topics.describe(None, None, True, True, False), (TOPIC, "1001,1002,1003,1004", "1003")),
    "topics offsets": (lambda: topics.offsets(None, None, False), (TOPIC, "12345999")),
    "brokers": (lambda: topics.brokers(None, False), (f" {HOST}:9192", f"kafka.{HOST}:9092", "europe-west1-b")),
    "groups list": (lambda: groups.list_all(None, [], False), (GROUP,)),
    "groups describe": (
        lambda: groups.describe(None, None, "offsets", False),
        (GROUP, TOPIC, "12345678", "12345999", "321", MEMBER, INSTANCE, HOST),
    ),
    "groups describe --members": (
        lambda: groups.describe(None, None, "members", False),
        (MEMBER, INSTANCE, HOST, f"{TOPIC}:0,1"),
    ),
    "groups describe --state": (lambda: groups.describe(None, None, "state", False), (GROUP, f"{HOST}:9192")),
    "groups reset-offsets": (
        lambda: groups.reset_offsets(None, GROUP, None, EARLIEST, False, False),
        (GROUP, TOPIC, "12345700"),
    ),
    "partitions reassign": (
        lambda: partitions.reassign(None, None, None, [1004, 1003, 1002, 1001], None, False, False, False),
        (TOPIC, "1001,1002,1003,1004", "1004,1003,1002,1001"),
    ),
    "partitions reassignments": (lambda: partitions.reassignments(None, False), (TOPIC, "1001,1002,1003,1004")),
    "partitions elect-leaders": (lambda: partitions.elect_leaders(None, None, False, False), (TOPIC, "1001")),
}


@pytest.mark.parametrize("command", TABLES)
def test_nothing_is_cut(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    print_it, names = TABLES[command]
    print_it()
    shown = capsys.readouterr().out
    for name in names:
        assert name in shown, shown
    assert "…" not in shown
    table = shown[shown.index("---") :]
    assert max(map(len, table.splitlines())) <= WIDTH, shown


def test_describe_selects_partitions_by_their_problem(capsys: pytest.CaptureFixture[str]) -> None:
    topics.describe(None, None, True, False, False)
    assert TOPIC in capsys.readouterr().out
    topics.describe(None, None, False, True, False)
    assert capsys.readouterr().out == "There are no such partitions.\n"


def test_the_protocol_of_members_is_shown_while_a_group_has_both(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    old, new = (MEMBERS[0]._replace(member_id=protocol[:3], protocol=protocol) for protocol in ("classic", "consumer"))
    for members, shown in (((old,), False), ((new,), False), ((old, new), True)):
        described = GroupDescription(GROUP, "Stable", "consumer", "consumer", "uniform", f"{HOST}:9192", members)
        monkeypatch.setattr(LongNames, "describe_consumer_groups", lambda *_, found=described: {GROUP: found})
        groups.describe(None, None, "members", False)
        printed = capsys.readouterr().out
        assert all((word in printed) is shown for word in ("protocol", "classic"))
