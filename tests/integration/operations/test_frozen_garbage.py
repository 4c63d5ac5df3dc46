"""What comes and goes in a node leaves next to no reference cycles, which would stay for good once they are frozen.

The nodes here never collect garbage, which is the worst that `node/process/garbage.py` can do to them.
"""

import asyncio
import base64
import json
import os
import signal
import ssl
import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import suppress
from importlib.util import find_spec
from itertools import count
from typing import Any, Final
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from campaigns.soak.churn import Churn
from contract.access_by_request.preparation import ask, errors_in
from harness import uncollected_node
from harness.kafka_client import KafkaClient
from klamm.client import AsyncAdmin, AsyncConsumer, AsyncProducer, AsyncShareConsumer, NewTopic, TopicPartition
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.layout import NodeSpec
from klamm.deploy.machine.node_process import node_command
from klamm.proto.errors import KafkaError
from klamm.transport.cancellation import end_tasks

pytestmark = [pytest.mark.job("cluster"), pytest.mark.timeout(300)]

ROUNDS: Final = 6
HAS_REGISTRY: Final = find_spec("uvicorn") is not None
HARMLESS: Final = "_find_method_handler"
"""gRPC's search for a method leaves a small cycle, but is over before the call begins, so it is hardly ever frozen."""
_NUMBERS: Final = count(1)

type Round = Callable[["Clients", int], Awaitable[None]]


def uncollected(*arguments: Any, **options: Any) -> list[str]:
    command = list(node_command(*arguments, **options))
    return [sys.executable, "-P", uncollected_node.__file__, *command[command.index("-m") + 1 :]]


class Clients:
    def __init__(self, cluster: LocalCluster, admin: AsyncAdmin) -> None:
        self.cluster = cluster
        self.admin = admin
        self.connection = cluster.client_settings("klamm", "admin")
        self.churn = Churn(admin, self.connection, cluster.kafka_bootstrap_servers, 2)
        self.tls = ssl.create_default_context(cafile=self.connection["ssl_cafile"])
        self.addresses = [("127.0.0.1", broker.kafka_port) for broker in cluster.layout.brokers]


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    async def prepare(clients: Clients) -> None:
        await clients.churn.prepare()
        await clients.churn.add_user("visitor")

    settings = {
        "log.segment.delete.delay.ms": 0,
        "offsets.topic.num.partitions": 2,
        "transaction.state.log.num.partitions": 2,
        "broker.session.timeout.ms": 60_000,
    }
    with LocalCluster(
        2, 1, secure=True, spare=False, registry=HAS_REGISTRY, bucket=True, settings=settings, command=uncollected
    ) as cluster:
        cluster.add_user("guest")
        with_clients(cluster, prepare)
        yield cluster


def with_clients(cluster: LocalCluster, work: Callable[[Clients], Awaitable[None]]) -> None:
    async def main() -> None:
        async with AsyncAdmin(**cluster.client_settings("klamm", "admin")) as admin:
            await work(Clients(cluster, admin))

    asyncio.run(main())


def cycles_of(cluster: LocalCluster, nodes: Iterable[NodeSpec]) -> dict[str, int]:
    """Returns how often the nodes have left each kind of cycle since the last call."""
    reports = {}
    for node in nodes:
        if (pid := cluster.pid_of(node.name)) is not None:
            reports[node.name] = node.folder / f"garbage-{pid}.json"
            os.kill(pid, signal.SIGWINCH)
    cluster.wait_until(lambda: all(path.exists() for path in reports.values()))
    cycles = {}
    for name, path in reports.items():
        cycles |= {f"{name}: {cycle}": times for cycle, times in json.loads(path.read_text()).items()}
        path.unlink()
    return cycles


async def topics_groups_and_users(clients: Clients, number: int) -> None:
    await clients.churn.run_round(number)
    await clients.churn.sweep()
    assert list(clients.churn.counts) == ["completed"]


async def retries_and_dead_letters(clients: Clients, number: int) -> None:
    admin, name = clients.admin, f"queue-{number}"
    await admin.ensure_queue(name, partitions=1)
    async with (
        AsyncProducer(**clients.connection) as producer,
        AsyncShareConsumer(name, group_id=name, **clients.connection) as jobs,
    ):
        await producer.send(name, b"postponed")
        await producer.send(name, b"rejected")
        (await anext(jobs)).release(delay=600)
        (await anext(jobs)).reject()
    while not await admin.count_dead_letters(name):  # noqa: ASYNC110
        await asyncio.sleep(0.05)
    await admin.delete_topics([topic for topic in await admin.list_topics() if name in topic])
    await admin.delete_consumer_groups([name])


async def moved_replicas(clients: Clients, number: int) -> None:
    admin, name = clients.admin, f"moved-{number}"
    await admin.create_topics([NewTopic(name, 1, 1, {}, {"cleanup.policy": "compact"})])
    async with AsyncProducer(**clients.connection) as producer:
        for replicas in ([1, 2], [2], [1]):
            await producer.send(name, b"value", key=b"key")
            await producer.flush()
            await admin.alter_partition_reassignments({TopicPartition(name, 0): replicas})
            while await admin.list_partition_reassignments():  # noqa: ASYNC110
                await asyncio.sleep(0.05)
    await admin.delete_topics([name])


async def moved_coordinators(clients: Clients, number: int) -> None:
    """Each coordinator is unloaded while it has groups of all kinds, with members, and transactions."""
    admin = clients.admin
    await clients.churn.run_round(4 * number)  # the members of such a round do not leave
    assert list(clients.churn.counts) == ["completed"]
    partitions = {
        TopicPartition(topic.name, partition.partition): partition.replicas
        for topic in await admin.describe_topics()
        for partition in topic.partitions
        if len(partition.replicas) > 1
    }
    await admin.alter_partition_reassignments({name: replicas[::-1] for name, replicas in partitions.items()})
    assert TopicPartition("__consumer_offsets", 0) in await admin.elect_leaders()


async def restarted_broker(clients: Clients, number: int) -> None:
    """The other nodes lose their streams and their calls to it."""
    await asyncio.to_thread(clients.cluster.restart, 2)
    cycles_of(clients.cluster, [clients.cluster.layout.node("broker-2")])  # those of its imports do not count
    await clients.admin.elect_leaders()


async def refused_requests(clients: Clients, number: int) -> None:
    with pytest.raises(KafkaError):
        await clients.admin.create_topics([NewTopic("too-wide", 1, 9)])
    with pytest.raises(KafkaError):
        await clients.admin.delete_consumer_groups(["unknown"])
    with pytest.raises(KafkaError):
        async with AsyncAdmin(**clients.cluster.client_settings("klamm")) as unauthorized:
            await unauthorized.set_password("intruder", "a-long-secret")
    for address in clients.addresses:
        async with clients.churn.connect(address, "visitor") as client:
            topics = [{"name": "churn-retained", "partition_data": [{"index": 0, "records": bytes(80)}]}]
            assert errors_in(await ask(client, "produce", {"acks": -1, "timeout": 1_000, "topic_data": topics}, 9))
            assert errors_in(await ask(client, "heartbeat", {"group_id": "churn-none", "member_id": "nobody"}))


async def failed_logins_and_bad_bytes(clients: Clients, number: int) -> None:
    wrong = {"sasl_plain_username": f"nobody-{number}", "sasl_plain_password": "wrong"}
    with pytest.raises(KafkaError):
        async with AsyncAdmin(**clients.connection | wrong) as admin:
            await admin.list_topics()
    async with KafkaClient.connect(*clients.addresses[0], "nobody", clients.tls) as client:
        await ask(client, "sasl_handshake", {"mechanism": "PLAIN"})
        assert errors_in(await ask(client, "sasl_authenticate", {"auth_bytes": b"\0nobody-%d\0wrong" % number}))
    for tls in (None, clients.tls):
        for data in (b"", b"\0\0\0\x40\0", b"\0\0\0\x0c" + b"\xff" * 12):
            _, writer = await asyncio.open_connection(*clients.addresses[0], ssl=tls)
            writer.write(data)
            await writer.drain()
            writer.transport.abort()


async def abandoned_requests(clients: Clients, number: int) -> None:
    """Clients disappear while their requests wait, and a topic is deleted under a consumer that waits."""
    name = f"churn-abandoned-{number}"
    (topic,) = await clients.admin.create_topics([NewTopic(name, 1, 2)])
    topics = [{"topic_id": topic.topic_id, "partitions": [{"partition": 0, "partition_max_bytes": 1_000}]}]
    protocols = [{"name": "range", "metadata": b""}]
    join = {"group_id": name, "session_timeout": 6_000, "protocol_type": "other", "protocols": protocols}
    for address in clients.addresses:
        for api, fields, version in (
            ("fetch", {"max_wait": 60_000, "min_bytes": 1, "topics": topics}, 13),
            ("join_group", {**join, "rebalance_timeout": 6_000}, 3),
            ("join_group", {**join, "rebalance_timeout": 6_000}, 3),
        ):
            async with clients.churn.connect(address, "visitor") as client:
                with suppress(TimeoutError):
                    await asyncio.wait_for(ask(client, api, fields, version), 0.05)
    async with AsyncProducer(**clients.connection, transactional_id=name) as producer:
        with suppress(InterruptedError):
            async with producer.transaction():
                await producer.send(name, b"aborted")
                await producer.flush()
                raise InterruptedError
    async with AsyncConsumer(**clients.connection, fetch_max_wait_ms=10_000) as consumer:
        consumer.assign([TopicPartition(name, 0)])
        with suppress(TimeoutError):
            await asyncio.wait_for(consumer.getone(), 0.2)
        await clients.admin.delete_topics([name])


async def abandoned_jobs(clients: Clients, number: int) -> None:
    """A worker is cancelled while it holds a job, and another one is refused."""
    name = f"held-{number}"
    await clients.admin.ensure_queue(name, partitions=1, delays=False)
    async with AsyncProducer(**clients.connection) as producer:
        await producer.send(name, b"job")
    has_job = asyncio.Event()

    async def work() -> None:
        async with AsyncShareConsumer(name, group_id=name, **clients.connection) as jobs, await anext(jobs):
            has_job.set()
            await asyncio.Future()

    worker = asyncio.create_task(work())
    await has_job.wait()
    await end_tasks(worker)
    with pytest.raises(KafkaError):
        async with AsyncShareConsumer(name, group_id=name, **clients.cluster.client_settings("klamm", "guest")) as jobs:
            await anext(jobs)
    await clients.admin.delete_topics([topic for topic in await clients.admin.list_topics() if name in topic])


async def http_requests(clients: Clients, number: int) -> None:
    """The registry checks each new login over a connection of its own."""

    def status_of(url: str, login: str = "") -> int:
        basic = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}
        request = Request(url, headers=clients.cluster.metrics_headers if url.endswith("/metrics") else basic)
        try:
            with urlopen(request, context=clients.tls) as response:
                response.read()
                return int(response.status)
        except HTTPError as error:
            error.close()
            return error.code

    for url in clients.cluster.metrics_urls:
        assert status_of(url) == 200
        assert status_of(f"{url}-unknown") == 404
    if HAS_REGISTRY:
        user, url = f"reader-{number}", clients.cluster.registry_url
        password = await asyncio.to_thread(clients.cluster.add_user, user)
        assert status_of(f"{url}/subjects", f"{user}:{password}") == 200
        assert status_of(f"{url}/schemas/ids/999", f"{user}:{password}") in (403, 404)
        assert status_of(f"{url}/subjects", f"{user}:wrong") in (401, 429)


@pytest.mark.parametrize(
    "one_round",
    [
        topics_groups_and_users,
        retries_and_dead_letters,
        moved_replicas,
        moved_coordinators,
        restarted_broker,
        refused_requests,
        abandoned_requests,
        abandoned_jobs,
        http_requests,
        failed_logins_and_bad_bytes,
    ],
)
def test_churn_leaves_no_cycles(cluster: LocalCluster, one_round: Round) -> None:
    def run(rounds: int) -> dict[str, int]:
        async def work(clients: Clients) -> None:
            for _ in range(rounds):
                await one_round(clients, next(_NUMBERS))

        with_clients(cluster, work)
        return cycles_of(cluster, (*cluster.layout.nodes, *cluster.layout.registries))

    run(1)  # imports leave cycles
    repeated = [
        f"{times} times in {cycle}"
        for cycle, times in run(ROUNDS).items()
        if times >= ROUNDS // 2 and HARMLESS not in cycle
    ]
    assert not repeated, "\n".join(repeated)
