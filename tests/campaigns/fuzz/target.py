"""The cluster under attack: a real controller and broker in one thread, with a simulated clock, disk and network.

Attackers connect to the broker's listener without a network. Whatever a broker should never do is noted as a violation.
"""

import asyncio
import logging
import traceback
from collections import Counter, deque
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from datetime import timedelta
from typing import Any, Final
from unittest.mock import patch
from uuid import UUID

from harness.kafka_client import KEYS, decode_response, encode, encode_header, part, request
from harness.record_batches import record_batch
from klamm.broker.kafka.connection import Connection
from klamm.broker.security import authorizer
from klamm.broker.security.sasl.exchange import Login
from klamm.cluster.security.acls import AccessControlEntry, Operation, PatternType, Permission, ResourceType
from klamm.cluster.security.scram_credential import ScramMechanism
from klamm.controller.decisions import remembered_responses
from klamm.proto.command_pb2 import (
    AlterScramCredentialsCommand,
    Command,
    CreatableTopic,
    CreateAclsCommand,
    CreateTopicsCommand,
)
from simulator.worlds.cluster import ClusterWorld, simulate

from campaigns.fuzz.logins import PASSWORD, SALT, USER, credential, predictable_logins
from campaigns.fuzz.plan import Visit, Who
from campaigns.fuzz.requests import Vocabulary
from campaigns.fuzz.visitor import REFUSED, Visitor, expected_responses

NEIGHBOUR: Final = "neighbour"
"""A well-behaved user, and its topic."""
_START_S: Final = 60.0
_WAIT_S_MAX: Final = 420.0
"""Longer than any time that a client can ask a broker to wait, except for groups."""
_TOPICS: Final = {
    "t": {"segment.bytes": "100000", "retention.bytes": "100000"},
    "compacted": {"cleanup.policy": "compact", "segment.bytes": "100000"},
    "hidden": {},
    NEIGHBOUR: {"segment.bytes": "100000", "retention.bytes": "100000"},
}
_BROKER: Final = {
    "listener.security.protocol.map": "KAFKA:SASL_PLAINTEXT",
    "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER",
    "sasl.plain.without.tls.enable": "true",
    "sasl.oauthbearer.jwks.endpoint.url": "https://127.0.0.1:1/",
    "sasl.oauthbearer.expected.audience": "kafka",
    "sasl.oauthbearer.expected.issuer": "https://keys.invalid/",
    "log.retention.check.interval.ms": "10000",
    # What clients leave behind must go soon, so that one can see whether it goes.
    "offsets.retention.minutes": "1",
    "offsets.retention.check.interval.ms": "10000",
    "offsets.topic.segment.bytes": "100000",
    "transactional.id.expiration.ms": "60000",
    "transaction.state.log.segment.bytes": "100000",
    "group.max.session.timeout.ms": "30000",
    "max.incremental.fetch.session.cache.slots": "100",
}
_DECISIONS_MAX: Final = 2_000
"""The size of the authorizer's cache. It is small, so that it fills early and does not look like a leak."""
_RESPONSES_MAX: Final = 200
"""The size of the controller's cache of responses, which is small for the same reason."""
_BOTH: Final = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:admin;User:ANONYMOUS",  # anonymous clients can only use gRPC
}
_CONTROLLER: Final = {"metadata.snapshot.entries.max": "100", "metadata.tail.records.max": "100"}


class Target:
    """One cluster. Create it with `under_attack`."""

    def __init__(self, world: ClusterWorld) -> None:
        self.world = world
        self.violations: list[str] = []
        self.lines: Counter[str] = Counter()  # how often the nodes have logged what
        self.ends: deque[str] = deque(maxlen=10)  # why the listener has closed the last connections
        self._port = 1_000

    # --- the cluster -----------------------------------------------------------------------------------------

    async def start(self) -> None:
        """Starts the nodes."""
        world = self.world
        world.broker_properties |= _BROKER | _BOTH
        world.controller_settings |= _CONTROLLER | _BOTH
        world.network.is_digested = False
        world.start()
        node = world.brokers[1]
        await world.until(lambda: node.serving, "the broker starts", _START_S)
        assert node.server is not None and node.process is not None
        self.server, self.process = node.server, node.process

    async def prepare(self) -> None:
        """Creates users, permissions and topics. Runs in the broker's process, as everything after it."""
        kafka = self.server._kafka
        assert kafka is not None
        self.listener, self.context = kafka, self.server.components.kafka_context
        log = _Log(self)
        vars(self.listener.limits.log).update(info=log.info, exception=log.exception)
        (acceptor,) = self.listener._servers
        self._new_connection: Callable[[], Connection] = acceptor._new_connection  # type: ignore[attr-defined]
        for command in _first_commands():
            response = await self.context.admin.submit(command, 10_000)
            assert not response.error_code, response
        self.neighbour = Neighbour(self)
        await self.neighbour.until_served()
        given = await self.neighbour.call(
            "init_producer_id", 1, transactional_id=None, transaction_timeout=timedelta(seconds=10)
        )
        assert not given.error_code, given
        self._last_producer_id: int = given.producer_id

    @property
    def vocabulary(self) -> Vocabulary:
        topics = self.context.image().topics
        names = [name for name in _TOPICS if name != NEIGHBOUR]
        return Vocabulary(names, [UUID(int=topics[name].topic_id.int) for name in names], self._last_producer_id)

    def report_violation(self, text: str) -> None:
        """Notes what a broker should never do."""
        self.violations.append(f"{text}; {self.ends[-1]}" if text.startswith(REFUSED) else text)

    def check(self) -> None:
        """Notes the errors that the nodes have failed with."""
        for where, error in self.world.failures:
            self.report_violation(f"{where}: {''.join(traceback.format_exception(error))}")
        self.world.failures.clear()
        if not self.world.brokers[1].running:
            self.report_violation("the broker has ended")

    # --- its clients -----------------------------------------------------------------------------------------

    def visitor(self, host: str = "10.0.3.1") -> Visitor:
        """Opens a connection."""
        self._port += 1
        return Visitor(self._new_connection(), host, self._port, self.report_violation)

    def begin(self, visit: Visit, who: Who) -> Visitor:
        """Opens a connection, and sends what the client has to say."""
        visitor = self.visitor(f"10.0.3.{self._port % 200}")
        visitor.has_unread_responses = visit.has_unread_responses
        if who is not Who.UNAUTHENTICATED:
            log_in(visitor, "admin" if who is Who.ADMIN else USER)
            if visit.is_exact and not visit.has_unread_responses:
                visitor.expected, visitor.valid = expected_responses(visit.frames), visit.valid
        visitor.send(visit.writes)
        return visitor

    def settled(self) -> str | None:
        """What is left of clients that have gone; None if nothing is."""
        limits, unauthenticated = self.listener.limits, self.listener.unauthenticated
        others = [each for each in limits.connections if each is not self.neighbour.visitor.protocol]
        counts = {
            "connections": len(others),
            "unauthenticated connections": len(unauthenticated),
            "bytes of requests": limits.requests.total + unauthenticated.memory.total,
            "bytes of responses": self.context.unsent_responses.total,
        }
        left = [f"{count} {what}" for what, count in counts.items() if count]
        return ", ".join(left) or None


def log_in(visitor: Visitor, user: str) -> None:
    """Skips the messages of a login."""
    visitor.login._logged_in(Login(user))


class Neighbour:
    """A well-behaved client, which must not notice the others."""

    def __init__(self, target: Target) -> None:
        self._target = target
        self._count = 0
        self._response: asyncio.Future[bytes] | None = None
        self._connect()

    def _connect(self) -> None:
        self.visitor = self._target.visitor("10.0.2.1")
        self.visitor.expected = expected_responses(())
        self.visitor.on_response = self._take
        log_in(self.visitor, NEIGHBOUR)

    def _take(self, response: bytes) -> None:
        assert self._response is not None
        self._response.set_result(response)

    async def call(self, name: str, version: int, **fields: Any) -> Any:
        """Sends a request. Returns its response, as kio has it."""
        message = request(name, version, **fields)
        self._count += 1
        frame = encode_header(KEYS[name], version, self._count, NEIGHBOUR, flexible=message.__flexible__)
        frame += encode(message)
        self._response = asyncio.get_running_loop().create_future()
        assert self.visitor.expected is not None
        self.visitor.expected.extend(expected_responses([frame]))
        self.visitor.send([len(frame).to_bytes(4, "big") + frame])
        async with asyncio.timeout(30):
            response = await self._response
        return decode_response(name, version, response[4:])

    async def is_served(self) -> bool:
        """Writes a record, and reads it."""
        self._count += 1
        value = b"record %d" % self._count
        data = part("produce", 8, "PartitionProduceData", index=0, records=bytes(record_batch([value])))
        topic = part("produce", 8, "TopicProduceData", name=NEIGHBOUR, partition_data=(data,))
        produced = await self.call(
            "produce", 8, transactional_id=None, acks=-1, timeout=timedelta(seconds=5), topic_data=(topic,)
        )
        outcome = produced.responses[0].partition_responses[0]
        if outcome.error_code:
            return False
        wanted = part(
            "fetch", 4, "FetchPartition", partition=0, fetch_offset=outcome.base_offset, partition_max_bytes=1
        )
        fetched = await self.call(
            "fetch",
            4,
            replica_id=-1,
            max_wait=timedelta(0),
            min_bytes=0,
            max_bytes=1,
            isolation_level=0,
            topics=(part("fetch", 4, "FetchTopic", topic=NEIGHBOUR, partitions=(wanted,)),),
        )
        return value in (fetched.responses[0].partitions[0].records or b"")

    async def until_served(self) -> None:
        """After the start, or after a long pause."""
        if self.visitor.is_closing():
            self._connect()
        async with asyncio.timeout(_START_S):
            while not await self.is_served():  # noqa: ASYNC110  # there is no event to wait for
                await asyncio.sleep(0.1)


class _Log:
    """Replaces the methods of the listener's `BoundedLog`, which leaves lines out."""

    def __init__(self, target: Target) -> None:
        self._target = target

    def info(self, message: str, *arguments: object) -> None:
        self._target.ends.append(message % arguments)

    def exception(self, message: str, *arguments: object) -> None:
        self._target.report_violation(f"{message % arguments}\n{traceback.format_exc()}")


class _Watch(logging.Handler):
    """Reports errors in the log, and counts the other lines."""

    def __init__(self, target: Target) -> None:
        super().__init__()
        self._target = target

    def emit(self, record: logging.LogRecord) -> None:
        text = record.getMessage()
        if record.exc_info or record.levelno >= logging.ERROR:
            error = "".join(traceback.format_exception(*record.exc_info)) if record.exc_info else ""
            self._target.report_violation(f"{text}\n{error}")
        self._target.lines[str(record.msg)] += 1


@contextmanager
def _watched(target: Target) -> Iterator[None]:
    logger, watch = logging.getLogger("klamm"), _Watch(target)
    level, propagate = logger.level, logger.propagate
    logger.addHandler(watch)
    logger.setLevel(logging.INFO)
    logger.propagate = False
    try:
        yield
    finally:
        logger.removeHandler(watch)
        logger.setLevel(level)
        logger.propagate = propagate


def under_attack[T](seed: int, attack: Callable[[Target], Coroutine[Any, Any, T]]) -> T:
    """Starts a cluster, and runs `attack` in the broker's process."""

    async def run(target: Target) -> T:
        await target.prepare()
        return await attack(target)

    async def main(world: ClusterWorld) -> T:
        target = Target(world)
        with _watched(target):
            await target.start()
            task: asyncio.Task[T] = target.process.run(lambda: world.loop.create_task(run(target)))
            while not task.done():
                if not target.process.alive:
                    target.check()
                    raise TargetDiedError(target.violations)
                await asyncio.sleep(1)
            return task.result()

    with (
        predictable_logins(),
        patch.object(authorizer, "DECISIONS_MAX", _DECISIONS_MAX),
        patch.object(remembered_responses, "RESPONSES_MAX", _RESPONSES_MAX),
    ):
        return simulate(seed, main, controllers=1, brokers=1)


class TargetDiedError(Exception):
    """The broker's process has ended."""

    def __init__(self, violations: list[str]) -> None:
        super().__init__("\n".join(violations))
        self.violations = violations


# --- users, permissions and topics
# --------------------------------------------------------------------------------------


def _first_commands() -> Iterator[Command]:
    topics = [
        CreatableTopic(name=name, num_partitions=2, replication_factor=1, configs=configs)
        for name, configs in _TOPICS.items()
    ]
    users = [credential(USER, mechanism, PASSWORD, SALT).to_message() for mechanism in ScramMechanism]
    yield Command(create_topics=CreateTopicsCommand(topics=topics))
    yield Command(alter_scram_credentials=AlterScramCredentialsCommand(upsertions=users))
    yield Command(create_acls=CreateAclsCommand(entries=[each.to_message() for each in _permissions()]))


def _permissions() -> Iterator[AccessControlEntry]:
    def allow(user: str, operation: Operation, kind: ResourceType, name: str, *, prefix: bool = False) -> Any:
        pattern = PatternType.PREFIXED if prefix else PatternType.LITERAL
        return AccessControlEntry(kind, pattern, name, f"User:{user}", "*", operation, Permission.ALLOW)

    for operation in (Operation.READ, Operation.WRITE):
        yield allow(NEIGHBOUR, operation, ResourceType.TOPIC, NEIGHBOUR)
        yield allow(USER, operation, ResourceType.TOPIC, "t")
        yield allow(USER, operation, ResourceType.TOPIC, "compacted")
    yield allow(USER, Operation.READ, ResourceType.GROUP, "g", prefix=True)
    yield allow(USER, Operation.WRITE, ResourceType.TRANSACTIONAL_ID, "tx", prefix=True)
