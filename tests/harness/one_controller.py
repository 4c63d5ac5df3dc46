"""A controller without Raft or a network, in the test's own event loop."""

import asyncio
from collections.abc import Callable

from harness.fake_raft import FakeRaft
from klamm.base.clock import Clock
from klamm.cluster.features import METADATA_VERSION
from klamm.controller.active_controller import ActiveController
from klamm.controller.elections.unclean_recovery import UncleanRecovery
from klamm.controller.metadata_log import MetadataLog
from klamm.controller.service import ControllerService
from klamm.controller.session_driver import SessionDriver
from klamm.controller.state_machine import MetadataStateMachine
from klamm.node.problems import Problems
from klamm.node.process.system_clock import SystemClock
from klamm.node.security.authorization import Authorization
from klamm.proto.command_pb2 import (
    Command,
    CommandResponse,
    CreatableTopic,
    CreateTopicsCommand,
    RegisterBrokerCommand,
)
from klamm.proto.identifiers import NodeId
from klamm.proto.metadata_pb2 import Endpoint


class OneController:
    """A controller with its services, connected as in `ControllerServer`."""

    def __init__(
        self,
        *,
        log: MetadataLog | None = None,
        session_timeout_ms: int = 2_000,
        crash_grace_ms: int = 250,
        file_settings: dict[str, str] | None = None,
        clock: Clock | None = None,
        authorization: Authorization | None = None,
    ) -> None:
        clock = clock or SystemClock()
        self.machine = MetadataStateMachine(log or MetadataLog())
        self.raft = FakeRaft(self.machine)
        self.probes: list[bool | None] = []
        """The results of the next probes of a broker's port: closed, open, or no answer at all. After them
        it is open.
        """
        self.port_connection: asyncio.Event | None = None
        """If there is an event, the port accepts a probe's connection, and keeps it open until the event is set."""
        problems = Problems(clock, controller_id=0)
        self.recovery = UncleanRecovery(problems)
        self.sessions = SessionDriver(
            recovery=self.recovery,
            clock=clock,
            machine=self.machine,
            session_timeout_ms=session_timeout_ms,
            crash_grace_ms=crash_grace_ms,
            is_port_closed=self._is_port_closed,
        )
        self.machine.on_change = self.sessions.image_changed
        self.controller = ActiveController(
            node_id=NodeId(0),
            raft=self.raft,
            machine=self.machine,
            clock=clock,
            file_settings=file_settings or {},
            is_broker_alive=self.sessions.is_alive,
            on_active=lambda: self.sessions.became_active(self.controller),
            on_resigned=self.sessions.resigned,
            authorization=authorization,
            problems=problems,
            best_logs=self.recovery.best_logs,
        )
        self.raft.on_role_change = self.controller.role_changed
        self.service = ControllerService(
            node_id=NodeId(0),
            raft=self.raft,
            machine=self.machine,
            controller=self.controller,
            sessions=self.sessions,
        )

    async def _is_port_closed(self, _: object, on_open: Callable[[], None]) -> bool:
        if self.port_connection is not None:
            on_open()
            await self.port_connection.wait()
        found = self.probes.pop(0) if self.probes else False
        return await asyncio.Future[bool]() if found is None else found

    async def stop(self) -> None:
        self.service.close()
        await self.controller.stop()
        await self.sessions.stop()

    async def submit(self, command: Command) -> CommandResponse:
        return await self.controller.submit(command, timeout_ms=1_000)


def register_command(broker_id: int = 1, incarnation: bytes = b"i" * 16, request: bytes = b"r" * 16) -> Command:
    """The command with which a broker registers."""
    return Command(
        request_id=request,
        register_broker=RegisterBrokerCommand(
            broker_id=broker_id,
            incarnation_id=incarnation,
            endpoints=[Endpoint(name="GRPC", host="127.0.0.1", port=9000)],
            previous_broker_epoch=-1,
            log_dir_id=b"d" * 16,
            metadata_version=METADATA_VERSION,
        ),
    )


def create_command(name: str = "t", request: bytes = b"t" * 16) -> Command:
    """The command with which a user creates a topic, with one replica."""
    topic = CreatableTopic(name=name, num_partitions=-1, replication_factor=1)
    return Command(request_id=request, create_topics=CreateTopicsCommand(topics=[topic]))
