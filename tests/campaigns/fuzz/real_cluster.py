"""Runs the same attacks over TLS on real processes, to find what only sockets, encryption and a real event loop show.

The exit code is 1 if the broker has logged an error, or if a well-behaved client was not served.
"""

import argparse
import asyncio
import itertools
import ssl
import sys
from collections.abc import Iterator
from contextlib import suppress
from time import perf_counter
from typing import Final

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from harness.kafka_client import KafkaClient
from harness.raw_client import node_log, resident_bytes
from klamm.client import Admin, NewTopic, Producer
from klamm.cluster.security.scram_credential import ScramMechanism
from klamm.deploy.local import LocalCluster

from campaigns.fuzz.logins import salted_password, scram_first, scram_last
from campaigns.fuzz.plan import Plan, Visit, Who
from campaigns.fuzz.requests import Vocabulary

AT_ONCE: Final = 20
RESPONSE_WAIT_S: Final = 0.05
"""How long an attacker waits for responses. Some requests would keep it waiting for minutes."""
_FRAMES_PER_CHECK: Final = 5_000
_MECHANISM: Final = ScramMechanism.SCRAM_SHA_512
_TOPICS: Final = ("t", "compacted", "neighbour")
_SIGNS: Final = ("Traceback", " ERROR ", " CRITICAL ")


class RealAttack:
    """Attacks one broker."""

    def __init__(self, cluster: LocalCluster, seed: int) -> None:
        self._cluster = cluster
        self.frames = 0
        settings = cluster.client_settings("aiokafka", "admin")
        host, _, port = settings["bootstrap_servers"].partition(",")[0].rpartition(":")
        self._address = host, int(port)
        self._tls: ssl.SSLContext = settings["ssl_context"]
        self._passwords = {
            user: cluster.client_settings("aiokafka", user)["sasl_plain_password"] for user in ("app", "admin")
        }
        with Admin(**cluster.client_settings("klamm", "admin")) as admin:
            admin.create_topics([NewTopic(name, 1, 1) for name in _TOPICS])
            topics = admin.describe_topics(_TOPICS[:2])
            with Producer(**cluster.client_settings("klamm", "admin")) as producer:
                producer.send(_TOPICS[0], b"first").get()
            [[first]] = admin.describe_producers([(_TOPICS[0], 0)]).values()
        vocabulary = Vocabulary([each.name for each in topics], [each.topic_id for each in topics], first.producer_id)
        self._plans = {who: Plan(f"{seed} {who.name}", who, vocabulary) for who in (Who.UNAUTHENTICATED, Who.USER)}

    async def run(self, frames: int) -> None:
        """Sends this number of requests. :raises Exception: the well-behaved client was not served."""
        settings = self._cluster.client_settings("aiokafka", "admin")
        numbers = itertools.count()
        async with AIOKafkaProducer(**settings) as producer, AIOKafkaConsumer(**settings) as consumer:
            consumer.assign([TopicPartition("neighbour", 0)])
            while self.frames < frames:
                until = min(frames, self.frames + _FRAMES_PER_CHECK)
                async with asyncio.TaskGroup() as group:
                    for _ in range(AT_ONCE):
                        group.create_task(self._visit_until(until, numbers))
                value = b"%d" % self.frames
                async with asyncio.timeout(30):
                    await producer.send_and_wait("neighbour", value)
                    assert (await consumer.getone()).value == value

    async def _visit_until(self, frames: int, numbers: Iterator[int]) -> None:
        while self.frames < frames:
            number = next(numbers)
            who = Who.UNAUTHENTICATED if number % 3 == 0 else Who.USER
            visit = self._plans[who].visit(number)
            self.frames += len(visit.frames)
            with suppress(OSError, asyncio.IncompleteReadError):
                async with KafkaClient.connect(*self._address, tls=self._tls) as client:
                    await self._attack(client, visit, who)

    async def _attack(self, client: KafkaClient, visit: Visit, who: Who) -> None:
        if who is Who.USER:
            await self._log_in(client, "app")
        for data in visit.writes:
            client.send_bytes(data)
            await client.writer.drain()
        with suppress(TimeoutError):
            async with asyncio.timeout(RESPONSE_WAIT_S):
                while await client.reader.read(65536):
                    pass

    async def _log_in(self, client: KafkaClient, user: str) -> None:
        await client.call("sasl_handshake", 1, mechanism=_MECHANISM.sasl_name)
        first = await client.call("sasl_authenticate", 0, auth_bytes=scram_first(user))
        salted = salted_password(_MECHANISM, self._passwords[user], first.auth_bytes)
        last = scram_last(_MECHANISM, user, first.auth_bytes, salted)
        response = await client.call("sasl_authenticate", 0, auth_bytes=last)
        assert not response.error_code, response


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m campaigns.fuzz.real_cluster", description=__doc__)
    parser.add_argument("--frames", type=int, default=100_000)
    parser.add_argument("--seed", type=int, default=0)
    given = parser.parse_args()
    with LocalCluster(1, 1, secure=True, spare=False) as cluster:
        for operation in ("read", "write"):
            for topic in _TOPICS[:2]:
                cluster.allow("app", operation, topic=topic)
        cluster.allow("app", "read", group="g*")
        attack = RealAttack(cluster, given.seed)
        before, begun_s = resident_bytes(cluster, 1), perf_counter()
        asyncio.run(attack.run(given.frames))
        seconds, after = perf_counter() - begun_s, resident_bytes(cluster, 1)
        errors = [line for line in node_log(cluster, 1).splitlines() if any(sign in line for sign in _SIGNS)]
        is_running = cluster.is_running(1)
    print(f"{attack.frames} requests over TLS in {seconds:.0f} s, memory {before >> 20} to {after >> 20} MiB")
    print("\n".join(errors[:20]))
    return int(bool(errors) or not is_running)


if __name__ == "__main__":
    sys.exit(main())
