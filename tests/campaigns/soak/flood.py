"""Bursts of new names that fill the first broker's largest tables. The rounds of churn are too slow for that."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from itertools import count
from pathlib import Path
from typing import Any, Final

import grpc
from contract.access_by_request.preparation import ask
from harness.kafka_client import KafkaClient
from klamm.client import AsyncAdmin
from klamm.deploy.machine.layout import NodeSpec
from klamm.proto import broker_pb2, broker_pb2_grpc
from klamm.transport.login_metadata import LoginMessage

from campaigns.soak.churn import PREFIX, RETAINED, Churn
from campaigns.soak.sampler import Watched
from campaigns.soak.tables import LIMITS, is_filled
from campaigns.workload import say

_STEPS: Final = 25
"""To reach a limit. A census follows each of the last steps, because some tables are emptied when they are full."""
_CONNECTIONS: Final = 20
_NAMES_PER_REQUEST: Final = 200
_ATTEMPTS: Final = 4
_USER: Final = f"{PREFIX}flood"

type Visit = Callable[[KafkaClient, str], Awaitable[object]]


class Flood:
    """Each of its visits adds entries to a table, under a name that never returns."""

    def __init__(
        self, churn: Churn, admin: AsyncAdmin, connection: Mapping[str, Any], node: NodeSpec, watched: Watched
    ) -> None:
        self._churn = churn
        self._admin = admin
        self._connection = connection
        self._node = node
        self._watched = watched
        self._numbers = count()
        self._token: tuple[tuple[str, str], ...] = ()
        authority = connection.get("ssl_cafile")
        self._credentials = authority and grpc.ssl_channel_credentials(Path(authority).read_bytes())

    async def run(self) -> None:
        """Goes beyond each limit. It tries again if a periodic cleanup has come between."""
        await self._churn.add_user(_USER)
        await self._prepare()
        for table, visit, entries in (
            ("Callers._callers", self._call, 1),
            ("Authorizer._known", self._describe, _NAMES_PER_REQUEST),
            ("ClientQuotas._usages", self._produce, 1),
            ("ClientQuotas._limits", self._produce, 1),
            ("ClientWarnings._series", self._get_producer_id, 1),
            ("LateCommits._last", self._commit, 1),
        ):
            for _ in range(_ATTEMPTS):
                if not is_filled(table, self._watched.tables.get(table, ())):
                    await self._fill(visit, LIMITS[table] // entries)
                    await self._watched.next_sample()
                    peak = max((size for _, size in self._watched.tables.get(table, ())), default=0)
                    say(f"the flood has brought {table} to {peak:.0f} of {LIMITS[table]}")

    async def _fill(self, visit: Visit, visits: int) -> None:
        async def visit_often(client: KafkaClient) -> None:
            for _ in range(visits // _STEPS // _CONNECTIONS):
                await visit(client, f"{PREFIX}flood-{next(self._numbers)}-x")

        address = str(self._node.kafka_address).split(":")
        async with AsyncExitStack() as stack:
            connect = self._churn.connect
            clients = [await stack.enter_async_context(connect(address, _USER)) for _ in range(_CONNECTIONS)]
            self._group = await self._coordinated_here(clients[0], 0, _USER)
            for step in range(_STEPS + 3):
                await asyncio.gather(*map(visit_often, clients))
                if step >= _STEPS - 5:
                    self._watched.ask_for_census()

    async def _prepare(self) -> None:
        self._topic_id = (await self._admin.describe_topics([RETAINED]))[0].topic_id
        if user := self._connection.get("sasl_plain_username"):
            login = LoginMessage("PLAIN", f"\0{user}\0{self._connection['sasl_plain_password']}".encode(), "")
            async with self._channel() as channel:
                stub = broker_pb2_grpc.BrokerStub(channel)
                response = await stub.Login(broker_pb2.LoginRequest(), metadata=login.metadata())
            self._token = (("authorization", f"Bearer {response.token}"),)

    def _channel(self) -> grpc.aio.Channel:
        own_connection = [("grpc.use_local_subchannel_pool", 1)]
        if self._credentials is None:
            return grpc.aio.insecure_channel(self._node.address, own_connection)
        return grpc.aio.secure_channel(self._node.address, self._credentials, own_connection)

    async def _call(self, _: KafkaClient, __: str) -> None:
        async with self._channel() as channel:
            call = channel.unary_unary("/klamm.v1.Broker/ListOffsets")
            await call(b"", metadata=self._token)

    async def _describe(self, client: KafkaClient, name: str) -> None:
        topics = [{"name": f"{name}{number}"} for number in range(_NAMES_PER_REQUEST)]
        await ask(client, "metadata", {"topics": topics, "allow_auto_topic_creation": False})

    async def _produce(self, client: KafkaClient, name: str) -> None:
        client.client_id = name
        await ask(client, "produce", {"acks": 1})

    async def _get_producer_id(self, client: KafkaClient, name: str) -> None:
        client.client_id = name
        await ask(client, "init_producer_id", {})

    async def _commit(self, client: KafkaClient, name: str) -> None:
        name = await self._coordinated_here(client, 1, name)
        given = await ask(client, "init_producer_id", {"transactional_id": name, "transaction_timeout": 10_000})
        producer = {"transactional_id": name, "producer_id": given.producer_id, "producer_epoch": given.producer_epoch}
        topics = [{"topic_id": self._topic_id, "partitions": [{"partition_index": 0, "committed_offset": 0}]}]
        await ask(client, "txn_offset_commit", {**producer, "group_id": self._group, "topics": topics})
        await ask(client, "end_txn", {**producer, "committed": False})

    async def _coordinated_here(self, client: KafkaClient, key_type: int, name: str) -> str:
        """Returns a group id (type 0) or a transactional id (type 1) whose coordinator is this broker, if it can."""
        keys = [f"{name}{number}" for number in range(10)]
        found = await ask(client, "find_coordinator", {"key_type": key_type, "coordinator_keys": keys})
        return next((each.key for each in found.coordinators if each.node_id == self._node.node_id), name)
