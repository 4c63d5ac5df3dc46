"""Every API in every version against hostile clients: each gets an answer, or loses only its own connection."""

import asyncio
import logging
import resource
from pathlib import Path
from random import Random

import pytest
from harness.kafka_client import KEYS, KafkaClient, encode, encode_header
from harness.kafka_handlers import versions_of
from harness.kafka_listener import Serving, one_broker, run_as_a_broker_does, soon
from harness.kafka_messages import hostile, message_of
from klamm.broker.kafka import messages
from klamm.broker.kafka.table import APIS

PATIENCE_SECONDS = 0.05
"""Some requests may wait longer for their answer: a fetch for records, a member for others. The client leaves then."""
MEMORY_GROWTH_MAX = 150 * 1024 * 1024


async def outcome(served: Serving, frame: bytes) -> None:
    """Sends a frame on its own connection. It gets an answer, or the connection ends, or the client stops waiting."""
    async with served.client() as client:
        client.send_frame(frame)
        try:
            async with asyncio.timeout(PATIENCE_SECONDS):
                await client.reader.read(4)
        except TimeoutError, OSError:
            pass


def frames_of(name: str, version: int, random: Random) -> list[bytes]:
    kind = messages.request_class(name, version)
    header = encode_header(KEYS[name], version, 1, "test", flexible=kind.__flexible__)  # type: ignore[attr-defined]
    intact = [encode(message_of(kind, random, times_ms=20)) for _ in range(4)]
    bodies = intact + list(hostile(intact[0], random, 8)) + list(hostile(intact[1], random, 8))
    return [header + body for body in bodies] + list(hostile(header + intact[2], random, 4))


@pytest.mark.job("security", keep=10)
@pytest.mark.job("slow")
@pytest.mark.parametrize("name", [api.name for api in APIS.values()])
def test_hostile_bytes_harm_nobody(name: str, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def main() -> None:
        async with one_broker(tmp_path) as (broker, served), served.client() as other:
            await broker.create_topic("t", [1])
            await broker.create_topic("__consumer_offsets", [1])
            for version in versions_of(name):
                random = Random(f"{name}-{version}")
                await asyncio.gather(*(outcome(served, frame) for frame in frames_of(name, version, random)))
                await _is_well(other)
            await soon(lambda: len(served.listener.limits.connections) == 1)
            assert served.listener.limits.requests.total == 0 and served.listener.broker.unsent_responses.total == 0
            assert not broker.failures

    with caplog.at_level(logging.INFO):
        before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        run_as_a_broker_does(main())
        grown = (resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before) * 1024
    assert not [record.message for record in caplog.records if record.exc_info or record.levelno >= logging.ERROR]
    assert grown < MEMORY_GROWTH_MAX


async def _is_well(client: KafkaClient) -> None:
    response = await client.call("api_versions", 0)
    assert len(response.api_keys) == len(APIS)
