"""Tasks end though gRPC drops their cancellation."""

import asyncio
from random import Random
from typing import Any, cast

import pytest
from harness.virtual_loop import run_virtual
from klamm.broker.detection.peer_links import PeerLinks
from klamm.broker.replication.streams.fetcher import ReplicaFetcher
from klamm.cluster.broker import Endpoint
from klamm.node.links.link_table import LinkTable
from klamm.proto.errors import NetworkError
from klamm.proto.identifiers import BrokerEpoch, BrokerId
from klamm.proto.links import Node
from klamm.transport.cancellation import end_tasks


class RefusedStream:
    """A call that fails in the moment in which its task is first cancelled."""

    has_failed = False

    def open(self, _: Endpoint) -> RefusedStream:
        return self

    async def connected(self) -> None:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            if self.has_failed:
                raise
            self.has_failed = True
            raise NetworkError("refused") from None

    async def close(self) -> None:
        pass


def test_a_fetcher_stops_though_its_stream_fails_in_the_same_moment() -> None:
    async def main() -> None:
        stream = RefusedStream()
        fetcher = ReplicaFetcher(
            broker_id=BrokerId(1),
            leader_id=BrokerId(2),
            endpoint=Endpoint("leader", 1),
            broker_epoch=lambda: BrokerEpoch(1),
            transport=cast(Any, stream),
            random=Random(1),
            on_fatal=lambda error: pytest.fail(repr(error)),
            lost_leaders=cast(Any, None),
            peer_links=PeerLinks(LinkTable(Node(False, 1)), lambda: 0),
            clock=cast(Any, None),
        )
        fetcher.start()
        await asyncio.sleep(1)
        assert (await asyncio.wait({asyncio.ensure_future(fetcher.stop())}, timeout=60))[0]
        assert stream.has_failed

    run_virtual(lambda _: main())


def test_a_task_that_is_cancelled_has_time_to_clean_up_and_its_error_is_ignored() -> None:
    cleaned_up = []

    async def work() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0.5)
            cleaned_up.append(True)
            raise NetworkError("closed")

    async def main() -> None:
        task = asyncio.create_task(work())
        await asyncio.sleep(0)
        await end_tasks(task, None)

    run_virtual(lambda _: main())
    assert cleaned_up
