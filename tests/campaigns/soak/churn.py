"""Topics, groups, members, users, quotas, producers and connections that come and go, each under a new name.

The soak runs these rounds against real processes, and `test_churn.py` in a simulated cluster.
"""

import asyncio
import re
import ssl
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

from contract.access_by_request.kafka_requests import streams_join
from contract.access_by_request.preparation import ask, errors_in
from harness.kafka_client import KafkaClient
from klamm.client import AsyncAdmin, AsyncConsumer, AsyncProducer, ConfigResource, ConfigResourceType, NewTopic
from klamm.client.admin.security import ClientQuota
from klamm.deploy.machine.cluster_users import access_control_entries
from klamm.proto.errors import ErrorCode, GroupIdNotFoundError, KafkaError, NonEmptyGroupError

PREFIX: Final = "churn-"
RETAINED: Final = f"{PREFIX}retained"
"""The topic that stays. Each round writes to it, and retention deletes the old records."""
RETAINED_PARTITIONS: Final = 2
RETENTION_BYTES: Final = 16_384
SEGMENT_BYTES: Final = 8_192
SWEEP_ROUNDS: Final = 5
EXPIRING_BROKER: Final = {
    "log.retention.check.interval.ms": "5000",
    "log.segment.delete.delay.ms": "5000",
    "max.incremental.fetch.session.cache.slots": "50",
    "offsets.retention.check.interval.ms": "10000",
    "producer.id.expiration.check.interval.ms": "10000",
    "producer.id.expiration.ms": "60000",
    "transactional.id.expiration.ms": "60000",
}
"""Settings with which brokers forget within minutes what they would keep for days."""
_NAME: Final = re.compile(rf"{PREFIX}(\d+)-")
_IDLE_TOPICS: Final = 7
_IDLE_COMMANDS: Final = 5
"""With these numbers, 1,300 rounds fill the controllers' lists of deleted topics and of responses."""
_ABANDON_EACH: Final = 4
"""In one of this many rounds, members disappear without leaving their groups."""
_PASSWORD: Final = "a-long-secret"
_ROUND_S_MAX: Final = 20.0
_RETRY_S: Final = 0.05
_TIMEOUT_MS: Final = 10_000
_HUGE_QUOTA: Final = 1e9


class Churn:
    """Call `prepare`, and then `run_round` with rising numbers."""

    def __init__(self, admin: AsyncAdmin, connection: Mapping[str, Any], kafka_servers: str, replicas: int) -> None:
        """`connection` has the SDK's arguments. If they have a login, each round logs in as a new user."""
        self.counts: Counter[str] = Counter()
        """The rounds that were completed, and by their errors those that were not."""
        self._admin = admin
        self._connection = connection
        self._kafka_servers = [each.split(":") for each in kafka_servers.split(",")]
        self._replicas = replicas
        self._has_logins = "sasl_plain_username" in connection
        authority = connection.get("ssl_cafile")
        self._tls = None if authority is None else ssl.create_default_context(cafile=authority)

    async def prepare(self) -> None:
        """Creates the topic that stays, lets everybody use the names of the rounds, and gives each client a quota."""
        configs = {"retention.bytes": str(RETENTION_BYTES), "segment.bytes": str(SEGMENT_BYTES)}
        await self._admin.create_topics([NewTopic(RETAINED, RETAINED_PARTITIONS, self._replicas, {}, configs)])
        await self._admin.alter_client_quotas([ClientQuota({"client-id": None}, {"producer_byte_rate": _HUGE_QUOTA})])
        if self._has_logins:
            permissions = access_control_entries("*", ("all",), *[f"{PREFIX}*"] * 3)
            await self._admin.create_acls(permissions)

    async def run_round(self, number: int) -> None:
        """A fault may interrupt the round. A later one then deletes what it has left."""
        try:
            async with asyncio.timeout(_ROUND_S_MAX):
                if number % SWEEP_ROUNDS == 0:
                    await self.sweep()
                await self._round(number)
            self.counts["completed"] += 1
        except (KafkaError, OSError, asyncio.IncompleteReadError, _RefusedError) as error:
            assert getattr(error, "error_code", None) != ErrorCode.UNKNOWN_SERVER_ERROR, f"round {number}: {error!r}"
            self.counts[str(error) if isinstance(error, _RefusedError) else type(error).__name__] += 1

    async def sweep(self) -> None:
        """Deletes the topics, groups and users of all rounds, except groups that still have members."""
        admin = self._admin
        topics, groups, users = await self.leftovers()
        if topics:
            await admin.delete_topics(topics)
        for group in groups:
            with suppress(NonEmptyGroupError, GroupIdNotFoundError):
                await admin.delete_consumer_groups([group])
        for user in users:
            await admin.delete_password(user, None)

    async def leftovers(self) -> tuple[list[str], list[str], list[str]]:
        """Returns the topics, groups and users of rounds that still exist. A group counts if it has settings."""
        admin = self._admin
        groups = {each.group_id for each in await admin.list_consumer_groups()}
        groups |= {each.name for each in await admin.list_config_resources([ConfigResourceType.GROUP])}
        users = {each.user for each in await admin.describe_user_scram_credentials()} if self._has_logins else set()
        topics = await admin.list_topics()
        return _of_rounds(topics), _of_rounds(groups), _of_rounds(users)

    async def add_user(self, name: str) -> None:
        if self._has_logins:
            await self._admin.set_password(name, _PASSWORD)

    async def _round(self, number: int) -> None:
        name = f"{PREFIX}{number}-x"  # brokers ignore a number at the end of a client id
        idle = [NewTopic(f"{name}-idle-{each}", 1, 1) for each in range(_IDLE_TOPICS)]
        created = await self._admin.create_topics([NewTopic(name, 1, self._replicas), *idle])
        topic_id = created[0].topic_id
        for _ in range(_IDLE_COMMANDS):
            await self._admin.create_topics([NewTopic(f"{name}-never", 1, 1)], validate_only=True)
        settings = {"share.auto.offset.reset": "earliest"}
        await self._admin.alter_configs([ConfigResource(ConfigResourceType.GROUP, f"{name}-share", settings)])
        connection = {**self._connection, "client_id": name}
        await self.add_user(name)
        if self._has_logins:
            connection |= {"sasl_plain_username": name, "sasl_plain_password": _PASSWORD}
        async with self.connect(self._kafka_servers[number % len(self._kafka_servers)], name) as client:
            await self._copy(name, connection, number)
            leader = await self._fetch(client, name, topic_id)
            leaves = number % _ABANDON_EACH != 0
            # Half of the members join groups that stay.
            group = name if number % 2 else PREFIX
            for kind in ("consumer", "streams", "share"):
                group_id = f"{name if kind == 'share' else group}-{kind}"
                found = await _ask(client, "find_coordinator", key_type=0, coordinator_keys=[group_id])
                async with self.connect((found.coordinators[0].host, found.coordinators[0].port), name) as member:
                    epoch = await _join(member, kind, group_id, name)
                    if kind == "share":
                        await self._take_job(leader, group_id, name, topic_id)
                    else:
                        for each in created:  # one request each, to fill the brokers' tables of last commits
                            await _commit(member, group_id, name, epoch, each.topic_id)
                    if leaves:
                        await _ask(
                            member, f"{kind}_group_heartbeat", group_id=group_id, member_id=name, member_epoch=-1
                        )

    async def _copy(self, name: str, connection: Mapping[str, Any], number: int) -> None:
        """Over gRPC, a transaction writes a record, and another one commits it for a member of a classic group."""
        async with (
            AsyncProducer(**connection, transactional_id=name, transaction_timeout_ms=_TIMEOUT_MS) as producer,
            AsyncConsumer(
                name,
                **connection,
                group_id=f"{name}-classic",
                auto_offset_reset="earliest",
                isolation_level="read_uncommitted",
            ) as consumer,
        ):
            async with producer.transaction():
                await producer.send(name, b"job")
                await producer.send(RETAINED, bytes(SEGMENT_BYTES // 2), partition=number % RETAINED_PARTITIONS)
            async with producer.transaction(consumer):
                assert (await consumer.getone()).value == b"job"

    async def _fetch(self, client: KafkaClient, name: str, topic_id: Any) -> tuple[str, int]:
        """Opens a fetch session, which is never closed. Returns the address of the leader."""
        metadata = await _ask(client, "metadata", topics=[{"name": name}], allow_auto_topic_creation=False)
        leader_id = metadata.topics[0].partitions[0].leader_id
        address = next(((each.host, each.port) for each in metadata.brokers if each.node_id == leader_id), None)
        if address is None:
            raise _RefusedError("metadata", ErrorCode.LEADER_NOT_AVAILABLE)
        partitions = [{"partition": 0, "fetch_offset": 0, "partition_max_bytes": 1_000}]
        async with self.connect(address, name) as leader:
            await _ask(leader, "fetch", session_epoch=0, topics=[{"topic_id": topic_id, "partitions": partitions}])
        return address

    async def _take_job(self, leader: tuple[str, int], group_id: str, name: str, topic_id: Any) -> None:
        """Acquires a record, and closes the connection without acknowledging it."""
        topics = [{"topic_id": topic_id, "partitions": [{"partition_index": 0}]}]
        limits = {"max_records": 1, "batch_size": 1, "max_wait": 500, "min_bytes": 1}
        async with self.connect(leader, name) as client:
            await _ask(client, "share_fetch", group_id=group_id, member_id=name, topics=topics, **limits)

    @asynccontextmanager
    async def connect(self, address: Any, name: str) -> AsyncIterator[KafkaClient]:
        """Opens a Kafka connection with this client id, and logs in as the user of this name."""
        async with KafkaClient.connect(address[0], int(address[1]), name, self._tls) as client:
            if self._has_logins:
                await _ask(client, "sasl_handshake", mechanism="PLAIN")
                await _ask(client, "sasl_authenticate", auth_bytes=f"\0{name}\0{_PASSWORD}".encode())
            yield client


def _of_rounds(names: Iterable[str]) -> list[str]:
    return sorted(filter(_NAME.match, names))


class _RefusedError(Exception):
    """A response has an error that repeating the request on this connection does not cure."""

    def __init__(self, api: str, error_code: ErrorCode) -> None:
        super().__init__(f"{api} {error_code.name}")
        self.error_code = error_code


async def _ask(client: KafkaClient, api: str, **fields: Any) -> Any:
    """Repeats the request for a moment if the broker may not have heard of a new topic yet."""
    for _ in range(10):
        response = await ask(client, api, fields)
        errors = [ErrorCode.of(each) for each in errors_in(response)]
        if not errors:
            return response
        if not errors[0].retriable:
            break
        await asyncio.sleep(_RETRY_S)
    raise _RefusedError(api, errors[0])


async def _join(client: KafkaClient, kind: str, group_id: str, name: str) -> int:
    """Adds the member `name`, and returns its epoch."""
    subscriptions: dict[str, Mapping[str, Any]] = {
        "consumer": {"subscribed_topic_names": [name], "topic_partitions": [], "rebalance_timeout": _TIMEOUT_MS},
        "share": {"subscribed_topic_names": [name]},
        "streams": {**streams_join(RETAINED), "process_id": name},
    }
    fields = {**subscriptions[kind], "group_id": group_id, "member_id": name, "member_epoch": 0}
    return int((await _ask(client, f"{kind}_group_heartbeat", **fields)).member_epoch)


async def _commit(client: KafkaClient, group_id: str, name: str, epoch: int, topic_id: Any) -> None:
    """Commits an offset as a member, and checks that the coordinator then returns it."""
    topics = [{"topic_id": topic_id, "partitions": [{"partition_index": 0, "committed_offset": 1}]}]
    member = {"group_id": group_id, "member_id": name, "generation_id_or_member_epoch": epoch}
    await _ask(client, "offset_commit", **member, topics=topics)
    wanted = [{"topic_id": topic_id, "partition_indexes": [0]}]
    response = await _ask(client, "offset_fetch", groups=[{"group_id": group_id, "topics": wanted}])
    offset = response.groups[0].topics[0].partitions[0].committed_offset
    assert offset == 1, f"{group_id} has committed the offset 1 of {name}, but its coordinator returns {offset}"
