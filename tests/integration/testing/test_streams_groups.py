"""Streams groups as tests and operators see them: the kit, `klamm groups`, the console, metrics and backups."""

import asyncio
import urllib.request
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from harness.console_browser import browser
from harness.kafka_client import KafkaClient
from harness.kafka_handlers import request_of
from harness.klamm_command import run_klamm
from harness.waiting import WAIT_S
from klamm.console.visitors import Visitors
from klamm.deploy.machine.errors import ClusterStateError
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.restore import restore
from klamm.proto.errors import ErrorCode
from klamm.testing import Kit

# Each request has a connection of its own, and the members are left to the cleaning.
pytestmark = pytest.mark.klamm_allow_warnings("no_leave_group")

PART = {"subtopology_id": "0", "source_topics": ["words"], "state_changelog_topics": [{"name": "count-changelog"}]}


class StreamThread:
    """A member of the group `count`. It runs at once what it is told to."""

    def __init__(self, klamm: Kit) -> None:
        self._klamm = klamm
        self.epoch = 0
        self.part = PART
        self.partitions: tuple[int, ...] = ()

    def _call(self, name: str, version: int, **fields: Any) -> Any:
        broker = self._klamm.group("count").coordinator()
        [port] = [spec.kafka_port for spec in self._klamm.cluster.layout.brokers if spec.node_id == broker]
        request = request_of(name, version, group_id="count", member_id="m", **fields)

        async def call() -> Any:
            async with KafkaClient.connect("127.0.0.1", port, "thread") as client:
                return await client.call(name, version, request)

        return asyncio.run(call())

    def heartbeat(self) -> ErrorCode:
        active = [{"subtopology_id": "0", "partitions": self.partitions}] if self.partitions else []
        response = self._call(
            "streams_group_heartbeat",
            0,
            member_epoch=self.epoch,
            rebalance_timeout=timedelta(minutes=5),
            topology=None if self.epoch else {"subtopologies": [self.part]},
            active_tasks=active,
            standby_tasks=[],
            warmup_tasks=[],
        )
        self.epoch = response.member_epoch
        self.partitions = tuple(number for each in response.active_tasks or () for number in each.partitions)
        return ErrorCode.of(response.error_code)

    def start(self) -> None:
        self._klamm.wait_until(lambda: self.heartbeat() is ErrorCode.NONE and self.partitions)

    def commit(self, offset: int) -> ErrorCode:
        topics = [{"name": "words", "partitions": [{"partition_index": 0, "committed_offset": offset}]}]
        response = self._call("offset_commit", 9, generation_id_or_member_epoch=self.epoch, topics=topics)
        return ErrorCode.of(response.topics[0].partitions[0].error_code)


@pytest.fixture
def thread(klamm: Kit) -> StreamThread:
    klamm.topic("words", partitions=1).seed(["a", "b", "c"])
    started = StreamThread(klamm)
    started.start()
    return started


@pytest.mark.job("main-paths")
def test_the_kit_waits_for_a_streams_group_and_disturbs_it(klamm: Kit, thread: StreamThread) -> None:
    group = klamm.group("count")
    [member] = group.wait_stable(1)
    assert (member.client_id, list(member.assignment)) == ("thread", [("words", 0)])
    group.rebalance()
    assert (thread.heartbeat(), thread.partitions) == (ErrorCode.NONE, ())
    assert thread.commit(3) is ErrorCode.NONE
    assert (thread.heartbeat(), thread.partitions) == (ErrorCode.NONE, (0,))
    group.wait_caught_up()
    assert [each.membership for each in klamm.requests("StreamsGroupHeartbeat")][-2:] == ["assignment"] * 2
    group.evict(client="thread")
    assert thread.commit(3) is thread.heartbeat() is ErrorCode.UNKNOWN_MEMBER_ID
    thread.start()
    klamm.on("OffsetCommit").evict()
    assert thread.commit(3) is ErrorCode.UNKNOWN_MEMBER_ID


def test_an_empty_group_refuses_another_topology_as_in_kafka(klamm: Kit, thread: StreamThread) -> None:
    klamm.group("count").evict()
    thread.epoch, thread.part = 0, {**PART, "state_changelog_topics": []}
    assert thread.heartbeat() is ErrorCode.INVALID_REQUEST


def test_a_queue_cannot_be_rebalanced(klamm: Kit) -> None:
    klamm.queue("mailers", "mails")
    with pytest.raises(ClusterStateError, match=r"share group.*evict"):
        klamm.group("mailers").rebalance()


async def console_pages(klamm: Kit, *paths: str) -> list[str]:
    visitors = Visitors({"bootstrap_servers": klamm.grpc_bootstrap_servers}, None, with_login=False)
    async with browser(visitors) as client:
        try:
            await client.get(f"/?token={visitors.token}")
            return [(await client.get(path)).raise_for_status().text for path in paths]
        finally:
            await visitors.close()


def test_operators_see_reset_and_restore_a_streams_group(klamm: Kit, thread: StreamThread, tmp_path: Path) -> None:
    group, servers = klamm.group("count"), klamm.grpc_bootstrap_servers
    assert thread.commit(2) is ErrorCode.NONE
    listed, page = asyncio.run(console_pages(klamm, "/groups", "/groups/count"))
    assert "streams" in listed
    assert all(word in page for word in ("Stable", "thread", "words"))
    metrics = ""
    for url in klamm.cluster.metrics_urls:
        with urllib.request.urlopen(url, timeout=WAIT_S) as response:
            metrics += response.read().decode()
    assert 'kafka_consumergroup_members{consumergroup="count"} 1' in metrics
    assert 'kafka_consumergroup_current_offset{consumergroup="count",topic="words",partition="0"} 2' in metrics

    reset = (
        "groups",
        "reset-offsets",
        "count",
        "--all-topics",
        "--to-offset=1",
        "--execute",
        "--bootstrap-servers",
        servers,
    )
    assert "stop them first" in " ".join(run_klamm(*reset).stderr.split())
    group.evict()
    assert run_klamm(*reset).stderr == ""
    assert group.committed() == {("words", 0): 1}

    StreamThread(klamm).start()
    asyncio.run(back_up(tmp_path, bootstrap_servers=servers))
    klamm.reset()
    assert (group.members(), group.committed()) == ([], {})
    assert asyncio.run(restore(tmp_path, bootstrap_servers=servers)).groups == 1
    StreamThread(klamm).start()
    assert group.committed() == {("words", 0): 1}
