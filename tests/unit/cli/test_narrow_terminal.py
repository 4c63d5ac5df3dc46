"""Every table at 80 columns, with long names and hosts: nothing is truncated, and what must fit does."""

from typing import Any
from uuid import UUID

import pytest
from harness.fake_admin import FakeAdmin, connect_commands_to
from harness.klamm_command import klamm
from klamm.cli.terminal import output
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


class LongNames(FakeAdmin):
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

    def describe_log_dirs(self, **_: object) -> dict[int, list[LogDirInfo]]:
        return {1001: [LogDirInfo("/var/lib/klamm", None, None, {PARTITION: 123_456_789})]}

    def list_consumer_groups(self, _: object = None, **filters: int) -> list[GroupListing]:
        return [GroupListing(GROUP, "consumer", "PreparingRebalance", "consumer")]

    def describe_consumer_groups(self, _: object) -> dict[str, GroupDescription]:
        described = GroupDescription(GROUP, "Empty", "consumer", "consumer", "uniform", f"{HOST}:9192", MEMBERS)
        return {GROUP: described}

    def list_consumer_group_offsets(self, _: object) -> dict[TopicPartition, OffsetAndMetadata]:
        return {PARTITION: OffsetAndMetadata(12345678)}

    def list_offsets_of_groups(self, _: object) -> dict[str, dict[TopicPartition, OffsetAndMetadata]]:
        return {GROUP: self.list_consumer_group_offsets(GROUP)}

    def list_offsets(self, wanted: dict[TopicPartition, int], **_: int) -> dict[TopicPartition, OffsetAndTimestamp]:
        return {partition: OffsetAndTimestamp(12345999 if at == -1 else 0, 0, 0) for partition, at in wanted.items()}

    def list_partition_reassignments(self) -> dict[TopicPartition, Reassignment]:
        return {PARTITION: Reassignment(PARTITION, INFO.replicas, (1004,), (1002,))}

    def elect_leaders(self, _: object, **__: object) -> dict[TopicPartition, None]:
        return {PARTITION: None}


@pytest.fixture(autouse=True)
def narrow(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(output, "terminal_width", lambda: WIDTH)
    connect_commands_to(LongNames(), monkeypatch)


TABLES = {
    "topics list": (TOPIC, "123 MB"),
    "topics describe --under-replicated-partitions --unavailable-partitions": (
        TOPIC,
        "1001,1002,1003,1004",
        "1003",
        "123 MB",
    ),
    "topics offsets": (TOPIC, "12345999"),
    "brokers": (f" {HOST}:9192", f"kafka.{HOST}:9092", "europe-west1-b"),
    "groups list": (GROUP,),
    "groups describe": (GROUP, TOPIC, "12345678", "12345999", "321", MEMBER, INSTANCE, HOST),
    "groups describe --members": (MEMBER, INSTANCE, HOST, f"{TOPIC}:0,1"),
    "groups describe --state": (GROUP, f"{HOST}:9192"),
    f"groups reset-offsets {GROUP} --all-topics --to-offset 12345700": (GROUP, TOPIC, "12345700"),
    "partitions reassign --all-topics --replicas 1004,1003,1002,1001": (
        TOPIC,
        "1001,1002,1003,1004",
        "1004,1003,1002,1001",
    ),
    "partitions reassignments": (TOPIC, "1001,1002,1003,1004"),
    "partitions elect-leaders --all-topics": (TOPIC, "1001"),
}


def printed_by(command: str) -> str:
    done = klamm(*command.split())
    assert done.exit_code == 0, (done.output, done.exception)
    return str(done.stdout)


@pytest.mark.parametrize("command", TABLES)
def test_nothing_is_truncated(command: str) -> None:
    shown = printed_by(command)
    for name in TABLES[command]:
        assert name in shown, shown
    assert "…" not in shown
    table = shown[shown.index("---") :]
    assert max(map(len, table.splitlines())) <= WIDTH, shown


def test_describe_selects_partitions_by_their_problem() -> None:
    assert TOPIC in printed_by("topics describe --under-replicated-partitions")
    assert printed_by("topics describe --unavailable-partitions") == "There are no such partitions.\n"


def test_the_protocol_of_members_is_shown_while_a_group_has_both(monkeypatch: pytest.MonkeyPatch) -> None:
    old, new = (MEMBERS[0]._replace(member_id=protocol[:3], protocol=protocol) for protocol in ("classic", "consumer"))
    for members, shown in (((old,), False), ((new,), False), ((old, new), True)):
        described = GroupDescription(GROUP, "Stable", "consumer", "consumer", "uniform", f"{HOST}:9192", members)
        monkeypatch.setattr(LongNames, "describe_consumer_groups", lambda *_, found=described: {GROUP: found})
        printed = printed_by("groups describe --members")
        assert all((word in printed) is shown for word in ("protocol", "classic"))
