"""A broker's life cycle: registration, unfencing and controlled shutdown (KIP-631).

    from                         to                           when
    NOT_RUNNING                  STARTING                     `start`
    STARTING                     RECOVERY                     its own registration has been replayed
    RECOVERY                     RUNNING                      its image shows that it is unfenced
    RUNNING                      STARTING                     the controllers no longer know its epoch; it registers
    STARTING, RECOVERY, RUNNING  PENDING_CONTROLLED_SHUTDOWN  `controlled_shutdown`
    PENDING_CONTROLLED_SHUTDOWN  SHUTTING_DOWN                the controller agreed, time ran out, or none responds
    any                          NOT_RUNNING                  `stop`

A broker that is fenced because it was slow or isolated keeps its epoch and its state, and its next heartbeats get it
unfenced. If the controllers no longer know its epoch, it registers again with the same incarnation id. The controllers
then refuse all requests that carry the old epoch (rule 11).

This module decides what the heartbeats say. `detection/heartbeats.py` sends them, and notices a silent controller.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from enum import Enum
from typing import Final

from ...base.background import start_task
from ...base.backoff import jittered
from ...base.clock import Clock
from ...cluster.image import MetadataImage
from ...node.clocks.confirmed_clock import ConfirmedClock
from ...proto.command_pb2 import CommandResponse
from ...proto.controller_pb2 import BrokerDisk, BrokerHeartbeat, BrokerHeartbeatResponse
from ...proto.errors import DuplicateBrokerRegistrationError, ErrorCode, error_for
from ...proto.identifiers import BrokerEpoch, BrokerId
from ...proto.problems_pb2 import ProblemReport
from ...transport.cancellation import end_tasks
from ..detection.heartbeats import BrokerHeartbeats
from .controller_client import ControllerClient
from .registration import Registration

logger = logging.getLogger(__name__)

DUPLICATE_TIMEOUT_MS: Final = 10_000
"""How long a broker retries its registration while its id is in use, because the session of its previous process may
not have expired yet. It must be longer than NO_CONTACT_GRACE_MS (controller/sessions.py)."""
DUPLICATE_PAUSE_MS: Final = 50
CONTROLLERS_GONE_MS: Final = 10_000
"""A stopping broker gives up handing over its leaderships if no controller responds for this long. That is longer than
an election of the active controller, and shorter than the time that tools allow each process when they stop a cluster.
"""
_SILENT_STEPS_MAX: Final = 50
"""`CONTROLLERS_GONE_MS` is counted in this many steps."""


class BrokerState(Enum):
    """The states of a broker. The module's docstring lists the transitions."""

    NOT_RUNNING = "not running"
    STARTING = "starting"
    RECOVERY = "recovery"
    RUNNING = "running"
    PENDING_CONTROLLED_SHUTDOWN = "pending controlled shutdown"
    SHUTTING_DOWN = "shutting down"


class BrokerLifecycle:
    """Takes a broker from its registration to its shutdown. Use it from one event loop.

    Call `metadata_applied` for every metadata image that the broker has applied.
    """

    def __init__(
        self,
        controller_client: ControllerClient,
        clock: Clock,
        *,
        heartbeat_interval_ms: int,
        on_fatal: Callable[[Exception], None],
        duplicate_timeout_ms: int = DUPLICATE_TIMEOUT_MS,
        controllers_gone_ms: int = CONTROLLERS_GONE_MS,
        disk: Callable[[], BrokerDisk | None] = lambda: None,
        problems: Callable[[], ProblemReport | None] = lambda: None,
        fill_heartbeat: Callable[[BrokerHeartbeat, bool], None] = lambda *_: None,
        disk_hangs: Callable[[], bool] = lambda: False,
    ) -> None:
        """Creates the lifecycle.

        :param on_fatal: called if the broker cannot continue, because its id was taken or it is of another cluster.
        :param disk: returns the state of the disks, for each heartbeat.
        :param problems: returns the broker's problems. It must return the same object until they change, because only
            a new object is sent to the controller.
        :param fill_heartbeat: adds what elections need to a heartbeat. Its second argument is True for the first
            heartbeat of a stream.
        :param disk_hangs: returns True while the broker should be fenced, because a disk does not respond.
        """
        self._client = controller_client
        self._clock = clock if isinstance(clock, ConfirmedClock) else ConfirmedClock(clock)
        self.heartbeats: Final = BrokerHeartbeats(
            controller_client.tracker,
            self._clock,
            interval_ms=heartbeat_interval_ms,
            make_heartbeat=self._make_heartbeat,
            on_response=self._heartbeat_answered,
            on_fatal=on_fatal,
            is_held_back=disk_hangs,
        )
        self._on_fatal = on_fatal
        self._duplicate_timeout_ms = duplicate_timeout_ms
        self._controllers_gone_ms = controllers_gone_ms
        self._disk = disk
        self._problems = problems
        self._fill_heartbeat = fill_heartbeat
        self.full_brokers: frozenset[BrokerId] = frozenset()
        """The brokers whose disks are full, according to the latest response of the active controller."""
        self._reported_problems: ProblemReport | None = None  # what the current stream has last sent
        self._registration: Registration | None = None
        self._on_registered: Callable[[BrokerEpoch], Awaitable[None]] | None = None
        self._broker_epoch: BrokerEpoch | None = None
        self._image = MetadataImage.empty()
        self._is_unclean_start = False
        self._ready_to_unfence = False
        self._want_shutdown = False
        self._state = BrokerState.NOT_RUNNING
        self._state_changed = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    @property
    def clock(self) -> ConfirmedClock:
        """The broker's clock, which the heartbeats compare with those of the other nodes."""
        return self._clock

    @property
    def state(self) -> BrokerState:
        """The current state."""
        return self._state

    @property
    def is_registered(self) -> bool:
        """True once the controllers have accepted a registration of this process."""
        return self._broker_epoch is not None

    @property
    def broker_epoch(self) -> BrokerEpoch:
        """The epoch of the latest registration. Every request in this broker's name carries it (rule 11)."""
        if self._broker_epoch is None:
            raise RuntimeError("the broker has not registered yet")
        return self._broker_epoch

    async def start(
        self,
        registration: Registration,
        previous_broker_epoch: BrokerEpoch | None,
        *,
        killed_broker_epoch: BrokerEpoch | None = None,
        may_have_lost_power: bool = False,
        on_registered: Callable[[BrokerEpoch], Awaitable[None]] | None = None,
    ) -> str:
        """Waits for an active controller, registers and begins to send heartbeats. Returns the id of the cluster.

        :param previous_broker_epoch: the broker's last epoch if it was shut down cleanly, and otherwise None (KIP-966).
        :param killed_broker_epoch: the broker's last epoch if it was not shut down cleanly, but its logs are complete.
        :param may_have_lost_power: True even if the logs are complete. The controllers then do not wait without limit
            for a broker that may have lost power together with this one (rule 37).
        :param on_registered: awaited after every registration, before the new epoch is used.
        :raises DuplicateBrokerRegistrationError: another running process has this id
        :raises InconsistentClusterIdError: the log folder belongs to another cluster
        :raises KafkaError: the controllers refused for another reason
        """
        self._registration = registration
        self._on_registered = on_registered
        self._is_unclean_start = previous_broker_epoch is None and (killed_broker_epoch is None or may_have_lost_power)
        self._enter(BrokerState.STARTING)
        cluster_id = await self._register(previous_broker_epoch, killed_broker_epoch)
        self._task = start_task(self._run(), name="broker-heartbeats", on_fatal=self._on_fatal)
        return cluster_id

    def ready_to_unfence(self) -> None:
        """Lets the heartbeats ask to be unfenced. Call this when the broker can serve clients."""
        self._ready_to_unfence = True
        self.heartbeats.send_now()

    def metadata_applied(self, image: MetadataImage) -> None:
        """Notes that the broker has applied a metadata image."""
        before, self._image = self._image, image
        if self._registration is None or self._broker_epoch is None:
            return
        # The controller waits for this broker's metadata offset in two cases, so the heartbeat goes out at once. It
        # unfences this broker only after it has replayed its own registration. And it ends a controlled shutdown only
        # after all brokers have seen the leaders move.
        replayed_registration = before.end_offset <= self._broker_epoch < image.end_offset
        if replayed_registration or any(broker.in_controlled_shutdown for broker in image.brokers.values()):
            self.heartbeats.send_now()
        own = image.brokers.get(self._registration.broker_id)
        if own is None or own.broker_epoch != self._broker_epoch:
            return
        if self._state is BrokerState.STARTING:
            self._enter(BrokerState.RECOVERY)
        if self._state is BrokerState.RECOVERY and not own.fenced:
            self._enter(BrokerState.RUNNING)

    async def wait_until_running(self, timeout_ms: int) -> bool:
        """Returns True once the broker's image shows that it is unfenced, or False after `timeout_ms`."""
        return await self._wait_until(lambda: self._state is BrokerState.RUNNING, timeout_ms)

    async def controlled_shutdown(self, timeout_ms: int) -> bool:
        """Asks the controller to move this broker's leaderships to other brokers. Keep serving until then (rule 26).

        Returns False if not all of them could be moved in time, or if no controller responds any more.
        """
        if self._task is None or self._task.done():
            return False
        self._want_shutdown = True
        self.heartbeats.send_now()
        self._enter(BrokerState.PENDING_CONTROLLED_SHUTDOWN)
        now_s = asyncio.get_running_loop().time
        self.heartbeats.reset_silence()
        began_s = self.heartbeats.silent_since_s
        # Silence is counted in steps and not by the clock. If this process stalls, the responses wait unread, and that
        # must not look like a silent controller.
        silent_steps = 0
        while (left_ms := 1000 * (began_s - now_s()) + timeout_ms) > 0:
            contact_s = self.heartbeats.silent_since_s
            wait_ms = min(left_ms, self._controllers_gone_ms / _SILENT_STEPS_MAX)
            if await self._wait_until(lambda: self._state is BrokerState.SHUTTING_DOWN, wait_ms):
                return True
            silent_steps = silent_steps + 1 if self.heartbeats.silent_since_s == contact_s else 0
            if silent_steps == _SILENT_STEPS_MAX:
                silent_ms = 1000 * (now_s() - contact_s)
                logger.warning("controlled_shutdown_without_controllers broker=%d silent_ms=%d", self._id(), silent_ms)
                break
        else:
            logger.warning("controlled_shutdown_timed_out broker=%d timeout_ms=%d", self._id(), timeout_ms)
        self._enter(BrokerState.SHUTTING_DOWN)
        return False

    async def stop(self) -> None:
        """Ends the heartbeats. The controllers then fence the broker, if they have not done so already."""
        if self._task is not None:
            await end_tasks(self._task)
        self._enter(BrokerState.NOT_RUNNING)

    async def _run(self) -> None:
        """Keeps the broker registered. An error here stops the broker, because it would stay fenced forever."""
        while True:
            await self.heartbeats.run(self._id(), self.broker_epoch)
            await self._register_again()

    def _make_heartbeat(self, is_first: bool) -> BrokerHeartbeat:
        # Problems are sent when they change, and at the start of each stream, because the controller may be a new one.
        reported = None if is_first else self._reported_problems
        problems = self._problems()
        self._reported_problems = problems
        heartbeat = BrokerHeartbeat(
            broker_id=self._id(),
            broker_epoch=self.broker_epoch,
            metadata_end_offset=self._image.end_offset,
            want_shutdown=self._want_shutdown,
            want_fence=not self._ready_to_unfence,
            unclean_start=self._is_unclean_start,
            disk=self._disk(),
            problems=None if problems is reported else problems,
            clock=self._clock.stamp(),
        )
        self._fill_heartbeat(heartbeat, is_first)
        return heartbeat

    def _heartbeat_answered(self, response: BrokerHeartbeatResponse) -> None:
        if response.HasField("clock_verdict"):
            self._clock.answered(response.clock, response.clock_verdict)
        self.full_brokers = frozenset(map(BrokerId, response.full_brokers))
        if response.should_shut_down and self._state is BrokerState.PENDING_CONTROLLED_SHUTDOWN:
            self._enter(BrokerState.SHUTTING_DOWN)

    async def _register_again(self) -> None:
        logger.warning("broker_registering_again broker=%d old_epoch=%d", self._id(), self.broker_epoch)
        if self._state in (BrokerState.RECOVERY, BrokerState.RUNNING):
            self._enter(BrokerState.STARTING)
        await self._register(self._broker_epoch, None)

    async def _register(self, previous: BrokerEpoch | None, killed: BrokerEpoch | None) -> str:
        """Registers, however long the controllers take to respond. Returns the id of the cluster."""
        assert self._registration is not None
        duplicate_since_ms = self._clock.monotonic_ms()
        refused_in_epoch: int | None = None
        while True:
            # Each attempt needs a new request id. Under the old one, the controller would repeat its response.
            response = await self._client.submit_until_answered(self._registration.command(previous, killed))
            code = ErrorCode.of(response.error_code)
            if code is ErrorCode.NONE:
                if self._on_registered is not None:
                    await self._on_registered(BrokerEpoch(response.register_broker.broker_epoch))
                return self._registered(response)
            if code is ErrorCode.DUPLICATE_BROKER_REGISTRATION:
                now_ms = self._clock.monotonic_ms()  # the response may have taken long if no controller was active
                # A new active controller gives the previous process time to send a heartbeat, so the wait restarts.
                if refused_in_epoch != self._client.tracker.controller_epoch:
                    refused_in_epoch = self._client.tracker.controller_epoch
                    duplicate_since_ms = now_ms
                if now_ms - duplicate_since_ms > self._duplicate_timeout_ms:
                    raise DuplicateBrokerRegistrationError(
                        f"another running process is registered with broker id {self._id()} "
                        f"({response.error_message or 'its session is still active'}); stop it, or give this broker "
                        "another node.id and log.dirs"
                    )
                await asyncio.sleep(jittered(DUPLICATE_PAUSE_MS) / 1000)
            else:
                raise error_for(code, response.error_message)

    def _registered(self, response: CommandResponse) -> str:
        result = response.register_broker
        self.heartbeats.reset_silence()
        self._broker_epoch = BrokerEpoch(result.broker_epoch)
        logger.info(
            "broker_registered broker=%d epoch=%d cluster=%s", self._id(), result.broker_epoch, result.cluster_id
        )
        self.metadata_applied(self._image)  # the image may have arrived before the response
        return result.cluster_id

    def _id(self) -> BrokerId:
        assert self._registration is not None
        return self._registration.broker_id

    def _enter(self, state: BrokerState) -> None:
        if state is self._state:
            return
        logger.info("broker_state from=%s to=%s", self._state.name, state.name)
        self._state = state
        self._state_changed.set()
        self._state_changed.clear()

    async def _wait_until(self, condition: Callable[[], bool], timeout_ms: float) -> bool:
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                while not condition():
                    await self._state_changed.wait()
        except TimeoutError:
            return False
        return True
