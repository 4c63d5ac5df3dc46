"""One reader of old records does not slow other clients: its read blocks here until they have been served."""

import asyncio
import os
import threading
from pathlib import Path
from typing import Any

import pytest
from harness.grpc_service import Call, grpc_service
from harness.kafka_client import produce_one
from harness.kafka_fetch import fetch, fill, partitions_of
from harness.kafka_listener import OneBroker, Serving, one_broker, run_as_a_broker_does
from harness.kafka_produce import batch
from klamm.broker.log.reading.deferred_reads import LOOP_BYTES_MAX
from klamm.node.process.file_system import RealFileSystem
from klamm.proto import broker_pb2

_GIVE_UP_SECONDS = 30


async def _with_kafka(broker: OneBroker, served: Serving) -> bytes:
    async with served.client() as client:
        (outcome,) = partitions_of(await fetch(broker, client, {"old": {0: {}}}))
        return bytes(outcome.records)


async def _with_grpc(broker: OneBroker, _: Serving) -> bytes:
    request = broker_pb2.FetchRequest(max_bytes=1 << 20)
    request.partitions.add(
        topic="old", partition_max_bytes=1 << 20, current_leader_epoch=-1, last_fetched_epoch=-1, fetch_offset=0
    )
    call: Any = Call()
    response = await grpc_service(replica_manager=broker.replica_manager).Fetch(request, call)
    return response.partitions[0].records


@pytest.mark.parametrize("replay", [_with_kafka, _with_grpc])
def test_others_are_served_while_a_read_waits_for_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, replay: Any
) -> None:
    has_begun = threading.Event()
    may_end = threading.Event()

    def slow_pread(descriptor: int, size: int, position: int) -> bytes:
        if size > LOOP_BYTES_MAX:
            has_begun.set()
            assert threading.current_thread() is not threading.main_thread()
            assert may_end.wait(_GIVE_UP_SECONDS)
        return os.pread(descriptor, size, position)

    async def main() -> None:
        async with one_broker(tmp_path) as (broker, served), served.client() as client:
            await broker.create_topic("old", [1])
            await broker.create_topic("new", [1])
            backlog = b"".join([await fill(broker, "old", 0, bytes(50_000)) for _ in range(5)])
            monkeypatch.setattr(RealFileSystem, "pread", staticmethod(slow_pread))
            replaying = asyncio.ensure_future(replay(broker, served))
            assert await asyncio.to_thread(has_begun.wait, _GIVE_UP_SECONDS)
            assert (await produce_one(client, "new", batch(b"fresh"))).base_offset == 0
            assert (await produce_one(client, "old", batch(b"later"))).base_offset == 5
            (outcome,) = partitions_of(await fetch(broker, client, {"new": {0: {}}}))
            assert b"fresh" in outcome.records
            assert not replaying.done()
            may_end.set()
            assert await replaying == backlog

    try:
        run_as_a_broker_does(main())
    finally:
        may_end.set()
