"""When a broker probes the others, and what its heartbeats then say."""

from __future__ import annotations

import asyncio

import pytest
from harness.metadata_cluster import cluster_of
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.membership.peer_watch import LOOK_S, PeerWatch
from klamm.broker.membership.suspects import LOOKS_BEFORE_PROBING, ProbeResult
from klamm.cluster.image import Endpoint
from klamm.proto.controller_pb2 import BrokerHeartbeat
from klamm.proto.identifiers import BrokerId


@pytest.mark.rules("38")
def test_probes_begin_with_a_lasting_failure_and_end_when_the_broker_answers() -> None:
    cluster = cluster_of()
    for broker_id in (1, 2, 3, 4):
        cluster.register(broker_id, port=9_000 + broker_id)
        cluster.unfence(broker_id)
    cluster.create_topic("a", assignments=[[1, 2, 3]])
    unconnected, silent_ports = [BrokerId(1)], {9_001}

    async def probe(endpoint: Endpoint) -> ProbeResult:
        return ProbeResult.SILENT if endpoint.port in silent_ports else ProbeResult.ANSWERED

    watch = PeerWatch(BrokerId(2), lambda: cluster.image, lambda: dict.fromkeys(unconnected), probe)

    async def said_after(looks: float) -> tuple[list[int], list[int]]:
        await asyncio.sleep(looks * LOOK_S)
        heartbeat = BrokerHeartbeat()
        watch.fill(heartbeat)
        return list(heartbeat.reachable_brokers), list(heartbeat.unreachable_brokers)

    async def main(_: VirtualLoop) -> None:
        task = asyncio.create_task(watch.run())
        assert await said_after(LOOKS_BEFORE_PROBING - 0.5) == ([], [])
        assert await said_after(1) == ([3], [1])
        unconnected.clear()  # another broker leads now
        assert await said_after(10) == ([3], [1])
        silent_ports.clear()
        assert await said_after(2) == ([], [])
        unconnected.append(BrokerId(1))
        cluster.fence(1)  # the controllers see to that themselves
        assert await said_after(10) == ([], [])
        task.cancel()
        await asyncio.wait({task})

    run_virtual(main)
