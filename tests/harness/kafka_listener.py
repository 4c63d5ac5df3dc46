"""A Kafka listener on a real port, and a single broker with real replicas to put behind it."""

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

from harness.kafka_client import KafkaClient
from harness.kafka_handlers import Handlers
from harness.metadata_cluster import MetadataCluster
from klamm.broker.coordination.replica_log import ReplicaStateLogs
from klamm.broker.groups.coordinator import GroupCoordinator
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.groups.share.state_service import StateService
from klamm.broker.groups.share_config import ShareGroupConfig
from klamm.broker.kafka.context import BrokerContext
from klamm.broker.kafka.listener import KafkaListener
from klamm.broker.kafka.route import Routes, plain_routes
from klamm.broker.listeners import KafkaConfig, ListenerConfig
from klamm.broker.log.disks.log_dirs import LogDirs
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.peers.forwarder import Forwarder
from klamm.broker.peers.service import ForwardingService
from klamm.broker.replication.config import ReplicaConfig
from klamm.broker.replication.replica_manager import ReplicaManager
from klamm.broker.replication.streams.transport import GrpcReplicaTransport, ReplicaStream
from klamm.broker.replication.transactions.verification import TransactionVerifier
from klamm.broker.security.authorizer import Authorizer
from klamm.broker.security.client_quotas import ClientQuotas
from klamm.broker.settings.config import BrokerConfig
from klamm.broker.shares.context import ShareContext
from klamm.broker.shares.coordinator_store import CoordinatorStore
from klamm.broker.shares.leader_answers import LeaderAnswers
from klamm.broker.shares.partition_manager import SharePartitionManager
from klamm.broker.transactions.config import TransactionConfig
from klamm.broker.transactions.subsystem import TransactionLinks, TransactionSubsystem
from klamm.cluster.image import Endpoint, MetadataImage
from klamm.node.process.system_clock import SystemClock
from klamm.node.settings.node_config import Address
from klamm.proto.command_pb2 import Command, CommandResponse
from klamm.proto.errors import NetworkError
from klamm.proto.identifiers import BrokerEpoch, BrokerId, ProducerId
from klamm.proto.share_state_pb2 import ShareStateRequest, ShareStateResponse

HOST = "127.0.0.1"
LISTEN = KafkaConfig((ListenerConfig(Address(HOST, 0)),))


class Serving:
    """A running listener."""

    def __init__(self, listener: KafkaListener, ports: Mapping[str, int]) -> None:
        self.listener = listener
        self.ports = ports  # by the listeners' names
        self.port = next(iter(ports.values()))

    @asynccontextmanager
    async def client(self, client_id: str | None = "test") -> AsyncIterator[KafkaClient]:
        """Opens a new connection to it."""
        async with KafkaClient.connect(HOST, self.port, client_id) as client:
            yield client


@asynccontextmanager
async def serving(
    context: BrokerContext, config: KafkaConfig = LISTEN, routes: Callable[[int, int], Routes] = plain_routes
) -> AsyncIterator[Serving]:
    """Listens on a free port, and stops the listener at the end.

    Clients have all the time for a login, unless the test says otherwise. With the usual limit, a test that waits for
    an unauthenticated connection to be closed would pass whatever the broker does.
    """
    if config.login_seconds_max == LISTEN.login_seconds_max:
        config = replace(config, login_seconds_max=3_600.0)
    listener = KafkaListener(config, routes)
    ports = listener.bind()
    await listener.serve(context)
    try:
        yield Serving(listener, ports)
    finally:
        await listener.stop(1.0)


def broker_config(folder: Path, **values: Any) -> BrokerConfig:
    """The configuration of broker 1, with these fields."""
    path = folder / "broker.properties"
    path.write_text(
        f"node.id=1\nlog.dirs={folder / 'log'}\ncontroller.quorum.bootstrap.servers=127.0.0.1:9292\n"
        "listeners=GRPC://127.0.0.1:0,KAFKA://127.0.0.1:0\n"
    )
    return replace(BrokerConfig.load(path), **values)


class _NoLeaders(GrpcReplicaTransport):
    """Connects to nothing. At the port in the metadata, a follower could reach a running cluster."""

    def open(self, endpoint: Endpoint) -> ReplicaStream:
        raise NetworkError(f"no leader runs at {endpoint}")


class OneBroker:
    """Broker 1 with its replicas on disk, under the controllers' real decisions. It has no connections
    to other nodes."""

    def __init__(
        self,
        folder: Path,
        racks: tuple[str, ...] = ("",),
        verifier: TransactionVerifier | None = None,
        kafka_ports: Mapping[int, int] | None = None,
        **config: Any,
    ) -> None:
        """Each further rack adds one registered broker, which does nothing. `verifier` answers in place of the
        coordinator of transactions. `kafka_ports` are the ports that brokers advertise, by their ids."""
        self.cluster = MetadataCluster()
        self.cluster.become_controller()
        for number, rack in enumerate(racks, start=1):
            if kafka_ports is None:
                self.cluster.register(number, rack=rack)
            else:
                self.cluster.register(number, rack=rack, kafka_port=kafka_ports[number])
            self.cluster.unfence(number)
        self._seen = MetadataImage.empty()
        self.failures: list[Exception] = []  # violated invariants
        clock, settings = SystemClock(), broker_config(folder, **config)
        forwarding = ForwardingService()
        links = TransactionLinks(
            BrokerId(1),
            lambda: self._seen,
            forwarding,
            clock,
            lambda request: self.transactions.coordinator.verify_partitions(request),
        )
        self.log_manager = LogManager.open(folder / "log", node_id=BrokerId(1), clock=clock)
        self.replica_manager = ReplicaManager(
            broker_id=BrokerId(1),
            log_dirs=LogDirs([self.log_manager]),
            clock=clock,
            broker_epoch=lambda: BrokerEpoch(self.cluster.epoch(1)),
            submit=self._submit,
            config=ReplicaConfig(
                validates_records=settings.validates_records,
                topic_defaults={"log.flush.interval.messages": str(2**63 - 1)},  # no background work runs here
            ),
            verifier=verifier or links.verifier,
            transport=_NoLeaders(),
        )
        self.groups = GroupCoordinator(
            broker_id=BrokerId(1),
            config=GroupConfig(
                offsets_topic_replication_factor=1,
                share=ShareGroupConfig(delivery_count_limit=5, retry_backoff_ms=0, drops_failed_jobs=True),
            ),
            logs=ReplicaStateLogs(self.replica_manager, clock),
            submit=lambda command, timeout_ms: self.context.admin.submit(command, timeout_ms),
            clock=clock,
            on_fatal=self.failures.append,
            is_connected=lambda _: True,
            ask_broker=self._ask_broker,
        )
        share_context = ShareContext(
            replicas=self.replica_manager,
            store=CoordinatorStore(self.groups.coordinator_of, self._ask_broker, self.groups.write_share_state, clock),
            forwarder=Forwarder(BrokerId(1), lambda: self._seen, forwarding, self.replica_manager, self.next_id),
            submit=lambda command, timeout_ms: self.context.admin.submit(command, timeout_ms),
            authorizer=Authorizer(settings.authorization, lambda: self._seen, clock),
            quotas=ClientQuotas(lambda: self._seen, clock),
            settings=self.groups.settings.of,
            image=lambda: self._seen,
            clock=clock,
            on_fatal=self.failures.append,
        )
        self.share_manager = SharePartitionManager(share_context, sessions_max=settings.groups.share.max_share_sessions)
        self.transactions = TransactionSubsystem(
            BrokerId(1),
            lambda: self._seen,
            forwarding,
            clock,
            links,
            config=TransactionConfig(topic_replication_factor=1),
            appender=self.replica_manager.appender,
            end_group_transaction=self.groups.end_transaction,
            logs=ReplicaStateLogs(self.replica_manager, clock),
            submit=lambda command, timeout_ms: self.context.admin.submit(command, timeout_ms),
            producer_ids=self,
            on_fatal=self.failures.append,
        )
        self.kafka = Handlers(
            self.cluster,
            groups=self.groups,
            share_manager=self.share_manager,
            transactions=self.transactions.coordinator,
            marker_writer=self.transactions.writer,
            config=settings,
            clock=clock,
            replica_manager=self.replica_manager,
            log_dirs=self.replica_manager.log_dirs,
            authorization=settings.authorization,
        )

    @property
    def context(self) -> BrokerContext:
        return self.kafka.broker

    async def _submit(self, command: Command) -> CommandResponse:
        return await self.kafka.controllers.submit(command, timeout_ms=1_000)

    async def _ask_broker(self, broker_id: BrokerId, request: ShareStateRequest, timeout_ms: int) -> ShareStateResponse:
        answers = LeaderAnswers(self.replica_manager, self.share_manager, lambda: self._seen)
        return await StateService(self.groups, answers).respond(request)

    async def next_id(self) -> ProducerId:
        """For the coordinator of transactions."""
        return await self.context.producer_ids.next_id()

    async def create_topic(self, name: str, *assignment: list[int], **configs: str) -> None:
        """Creates a topic with one partition for each list of replicas, by default one partition on broker 1."""
        self.cluster.create_topic(name, assignments=[list(replicas) for replicas in assignment] or [[1]], **configs)
        await self.replay()

    async def replay(self) -> None:
        """Applies what the controllers have decided since the last call."""
        before, self._seen = self._seen, self.cluster.image
        self.transactions.coordinator.resign(self._seen)
        self.groups.resign(self._seen)
        await self.replica_manager.assignment.on_metadata(before, self._seen)
        await self.groups.on_metadata(before, self._seen)
        await self.transactions.on_metadata(before, self._seen)
        self.share_manager.metadata_applied(self._seen)

    async def stop(self) -> None:
        await self.share_manager.shutdown()
        await self.transactions.shutdown()
        await self.groups.shutdown()
        await self.replica_manager.shutdown()
        await self.transactions.close()
        await self.log_manager.shutdown(clean=True)


@asynccontextmanager
async def one_broker(
    folder: Path,
    listen: KafkaConfig = LISTEN,
    racks: tuple[str, ...] = ("",),
    verifier: TransactionVerifier | None = None,
    **config: Any,
) -> AsyncIterator[tuple[OneBroker, Serving]]:
    """One broker that serves Kafka clients."""
    broker = OneBroker(folder, racks, verifier, **config)
    await broker.transactions.coordinator.start()
    try:
        async with serving(broker.context, listen) as served:
            yield broker, served
    finally:
        await broker.stop()


@contextmanager
def handlers(**by_name: Any) -> Iterator[None]:
    """Replaces the handlers of these APIs, while the context lasts."""
    from klamm.broker.kafka import route

    before = route._handler

    def handler(name: str) -> Any:
        return by_name[name] if name in by_name else before(name)

    route._handler = cast(Any, handler)
    route.find_route.cache_clear()
    try:
        yield
    finally:
        route._handler = before
        route.find_route.cache_clear()


def run_as_a_broker_does(main: Coroutine[Any, Any, None]) -> None:
    """Runs a coroutine on the same kind of event loop as brokers use."""
    import uvloop

    async def limited() -> None:
        # Sooner than pytest's own limit, which ends the worker without saying where the test was waiting.
        async with asyncio.timeout(100):
            await main

    with asyncio.Runner(loop_factory=uvloop.Loop) as runner:
        runner.run(limited())


async def soon(condition: Any) -> None:
    """Waits until the condition holds."""
    async with asyncio.timeout(20):
        while not condition():  # noqa: ASYNC110  # there is no event to wait for
            await asyncio.sleep(0.005)
