"""A broker's life cycle: registration, heartbeats and controlled shutdown (KIP-631).

    from                         to                           when
    NOT_RUNNING                  STARTING                     `start`
    STARTING                     RECOVERY                     its own registration has been replayed
    RECOVERY                     RUNNING                      its image shows that it is unfenced
    RUNNING                      STARTING                     the controllers no longer know its epoch; it registers
    STARTING, RECOVERY, RUNNING  PENDING_CONTROLLED_SHUTDOWN  `controlled_shutdown`
    PENDING_CONTROLLED_SHUTDOWN  SHUTTING_DOWN                the controller agreed, time ran out, or none answers
    any                          NOT_RUNNING                  `stop`

A broker that was only fenced, because it was slow or cut off, keeps its epoch and its state: its heartbeats get it
unfenced. If the controllers no longer know its epoch, it registers the same incarnation again, and the new epoch fences
all requests made under the old one (rule 11).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from enum import Enum
from typing import Final, NamedTuple

import grpc
import grpc.aio

from ...cluster.clock import Clock
from ...cluster.confirmed_clock import ConfirmedClock
from ...cluster.image import MetadataImage
from ...proto.command_pb2 import CommandResponse
from ...proto.controller_pb2 import BrokerDisk, BrokerHeartbeat, BrokerHeartbeatResponse
from ...proto.errors import DuplicateBrokerRegistrationError, ErrorCode, error_for
from ...proto.identifiers import BrokerEpoch, BrokerId
from ...proto.problems_pb2 import ProblemReport
from ...transport.background import keep_running, start_awaited, start_task
from ...transport.cancellation import end_tasks
from .client import ActiveController, ControllerClient, ControllerReplacedError, jittered
from .registration import Registration

logger = logging.getLogger(__name__)

_HEARTBEATS_PER_SESSION: Final = 4
"""At least this many heartbeats are sent within the time after which a silent broker is fenced."""
DUPLICATE_TIMEOUT_MS: Final = 10_000  # longer than NO_CONTACT_GRACE_MS (controller/sessions.py)
DUPLICATE_PAUSE_MS: Final = 50
CONTROLLERS_GONE_MS: Final = 10_000
"""A stopping broker gives up handing over its leaderships after this long without an answer from any controller. That
is longer than an election of the active controller, and shorter than tools that stop a whole cluster wait for each
process.
"""
CONTROLLER_LOST_MS_MAX: Final = 5_000
"""However long sessions last, the status fails once a broker has been without an active controller for this long."""
_SILENT_STEPS_MAX: Final = 50
REGISTER_AGAIN: Final = frozenset({ErrorCode.STALE_BROKER_EPOCH, ErrorCode.BROKER_ID_NOT_REGISTERED})

BrokerSessionCall = grpc.aio.StreamStreamCall[BrokerHeartbeat, BrokerHeartbeatResponse]


class BrokerState(Enum):
    """The states in the table above."""

    NOT_RUNNING = "not running"
    STARTING = "starting"
    RECOVERY = "recovery"
    RUNNING = "running"
    PENDING_CONTROLLED_SHUTDOWN = "pending controlled shutdown"
    SHUTTING_DOWN = "shutting down"


class SentHeartbeat(NamedTuple):
    """When a heartbeat was sent, by the monotonic clock, and how soon the next one is due."""

    broker_epoch: BrokerEpoch
    sent_ms: int
    interval_ms: int


class BrokerLifecycle:
    """Lives on one event loop. Call `metadata_applied` for every metadata image that the broker has applied."""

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
    ) -> None:
        """Creates the lifecycle.

        `on_fatal` is called if the broker cannot continue: its id was taken, or it belongs to another cluster. The
        controllers are told what `disk` and `problems` return. The latter returns the same object until it changes.
        `fill_heartbeat` adds what elections need to each heartbeat, and is told if that is the first one of its stream.
        """
        self._client = controller_client
        self._clock = clock if isinstance(clock, ConfirmedClock) else ConfirmedClock(clock)
        self._interval_ms = heartbeat_interval_ms
        # Needed because a controller that hangs sends no answers, but does not close the stream either.
        self._response_timeout_ms = 2 * heartbeat_interval_ms + 250
        self._on_fatal = on_fatal
        self._duplicate_timeout_ms = duplicate_timeout_ms
        self._controllers_gone_ms = controllers_gone_ms
        self._disk = disk
        self._problems = problems
        self._fill_heartbeat = fill_heartbeat
        self.full_brokers: frozenset[BrokerId] = frozenset()
        """Brokers whose disks are full, as the active controller has last told."""
        self.session_timeout_ms = 0
        """That of the active controller; 0 until it has responded."""
        self.last_heartbeat: SentHeartbeat | None = None
        """Other threads may read this."""
        self._registration: Registration | None = None
        self._on_registered: Callable[[BrokerEpoch], Awaitable[None]] | None = None
        self._broker_epoch: BrokerEpoch | None = None
        self._image = MetadataImage.empty()
        self._is_unclean_start = False
        self._ready_to_unfence = False
        self._want_shutdown = False
        self._state = BrokerState.NOT_RUNNING
        self._state_changed = asyncio.Event()
        self._wake = asyncio.Event()  # set to send the next heartbeat at once
        self._answered_ms: int | None = None  # when a controller last said that this broker is not fenced
        self._last_contact_s = 0.0  # when a controller last said anything, by the event loop's time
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

    @property
    def is_in_touch(self) -> bool:
        """True if a controller has just confirmed that this broker is not fenced.

        A broker that was cut off or suspended may be fenced and replaced as leader before it learns of that. This tells
        it in time, because the default session time-out is longer than the wait for an answer.
        """
        answered_ms = self._answered_ms
        return answered_ms is not None and self._clock.monotonic_ms() - answered_ms <= self._response_timeout_ms

    @property
    def silent_s(self) -> float:
        """For how many seconds no active controller has answered. 0 while heartbeats are answered in time."""
        silent_s = asyncio.get_running_loop().time() - self._last_contact_s
        return silent_s if silent_s * 1000 > self._response_timeout_ms else 0.0

    @property
    def has_lost_controller(self) -> bool:
        """True if no active controller has answered for so long that this broker may be fenced without knowing it."""
        return self.silent_s * 1000 > min(self.session_timeout_ms or CONTROLLER_LOST_MS_MAX, CONTROLLER_LOST_MS_MAX)

    async def start(
        self,
        registration: Registration,
        previous_broker_epoch: BrokerEpoch | None,
        *,
        killed_broker_epoch: BrokerEpoch | None = None,
        on_registered: Callable[[BrokerEpoch], Awaitable[None]] | None = None,
    ) -> str:
        """Waits for an active controller, registers and begins to send heartbeats. Returns the id of the cluster.

        `previous_broker_epoch` is the epoch before the last stop if that was a clean shutdown, else None (KIP-966). If
        it was not clean, but the logs are complete all the same, `killed_broker_epoch` is that epoch. `on_registered`
        is awaited after every registration, before anything is done under the new epoch.

        :raises DuplicateBrokerRegistrationError: another running process has this id
        :raises InconsistentClusterIdError: the log folder belongs to another cluster
        :raises KafkaError: the controllers refused for another reason
        """
        self._registration = registration
        self._on_registered = on_registered
        self._is_unclean_start = previous_broker_epoch is None and killed_broker_epoch is None
        self._enter(BrokerState.STARTING)
        cluster_id = await self._register(previous_broker_epoch, killed_broker_epoch)
        self._task = start_task(self._run(), name="broker-heartbeats", on_fatal=self._on_fatal)
        return cluster_id

    def ready_to_unfence(self) -> None:
        """Lets the heartbeats ask to be unfenced. Call this when the broker can serve clients."""
        self._ready_to_unfence = True
        self._wake.set()

    def send_heartbeat(self) -> None:
        """Sends the next heartbeat at once, as when the disk has become full, or an election waits for it."""
        self._wake.set()

    def metadata_applied(self, image: MetadataImage) -> None:
        """Notes that the broker has applied a metadata image."""
        before, self._image = self._image, image
        if self._registration is None or self._broker_epoch is None:
            return
        # Two kinds of heartbeats are sent at once: the one that lets the controller unfence this broker, and those that
        # another broker's controlled shutdown waits for (it ends when all brokers have seen the leaders move).
        passed = before.end_offset <= self._broker_epoch < image.end_offset
        if passed or any(broker.in_controlled_shutdown for broker in image.brokers.values()):
            self._wake.set()
        own = image.brokers.get(self._registration.broker_id)
        if own is None or own.broker_epoch != self._broker_epoch:
            return
        if self._state is BrokerState.STARTING:
            self._enter(BrokerState.RECOVERY)
        if self._state is BrokerState.RECOVERY and not own.fenced:
            self._enter(BrokerState.RUNNING)

    async def wait_until_running(self, timeout_ms: int) -> bool:
        """Returns True once the broker's image shows that it is unfenced, or False if that takes longer."""
        return await self._wait_until(lambda: self._state is BrokerState.RUNNING, timeout_ms)

    async def controlled_shutdown(self, timeout_ms: int) -> bool:
        """Asks the controller to move this broker's leaderships to other brokers. Keep serving until then (rule 26).

        Returns False if not all of them could be moved in time, or if no controller answers any more.
        """
        if self._task is None or self._task.done():
            return False
        self._want_shutdown = True
        self._wake.set()
        self._enter(BrokerState.PENDING_CONTROLLED_SHUTDOWN)
        now_s = asyncio.get_running_loop().time
        began_s = self._last_contact_s = now_s()
        # Silence is counted in steps, not by the clock: if this process stands still, the responses wait unread.
        silent_steps = 0
        while (left_ms := 1000 * (began_s - now_s()) + timeout_ms) > 0:
            contact_s = self._last_contact_s
            wait_ms = min(left_ms, self._controllers_gone_ms / _SILENT_STEPS_MAX)
            if await self._wait_until(lambda: self._state is BrokerState.SHUTTING_DOWN, wait_ms):
                return True
            silent_steps = silent_steps + 1 if self._last_contact_s == contact_s else 0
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
        """Runs one session after another. If this fails, the broker stops, because it would be fenced for good."""
        while True:
            active = await self._client.active()
            try:
                if await self._client.while_active(active, self._session(active)) in REGISTER_AGAIN:
                    await self._register_again()
                else:
                    self._client.report_failure(active, "the broker's session ended")
            except ControllerReplacedError:
                continue
            except grpc.aio.AioRpcError as error:
                self._client.report_failure(active, f"the broker's session broke: {error.code().name}")
                await asyncio.sleep(jittered(10) / 1000)

    async def _session(self, active: ActiveController) -> ErrorCode:
        """Sends heartbeats over one stream until it ends. Returns the error that ended it, or NONE if it was closed."""
        epoch = self.broker_epoch
        call: BrokerSessionCall = active.link.stub.BrokerSession()
        sender = start_task(self._send(call, epoch), name="heartbeat-writer", on_fatal=self._on_fatal)
        greeter = keep_running(self._client.greet_standbys, name="greet-standbys")
        try:
            while True:
                response = await self._next_response(active, call)
                if response is None:
                    return ErrorCode.NONE
                self._last_contact_s = asyncio.get_running_loop().time()
                self._keep_within(response.session_timeout_ms)
                code = ErrorCode.of(response.error_code)
                if code is not ErrorCode.NONE:
                    logger.info("heartbeat_refused broker=%d epoch=%d error=%s", self._id(), epoch, code.name)
                    return code
                self._client.learn(response.controllers)
                if response.HasField("clock_verdict"):
                    self._clock.answered(response.clock, response.clock_verdict)
                self.full_brokers = frozenset(map(BrokerId, response.full_brokers))
                self._answered_ms = None if response.is_fenced else self._clock.monotonic_ms()
                if response.should_shut_down and self._state is BrokerState.PENDING_CONTROLLED_SHUTDOWN:
                    self._enter(BrokerState.SHUTTING_DOWN)
        finally:
            self._answered_ms = None  # the controllers may fence a broker soon after its stream broke
            call.cancel()
            await end_tasks(sender, greeter)

    def _keep_within(self, session_timeout_ms: int) -> None:
        """Shortens the heartbeat interval if it is too long for the session time-out, which would fence this broker."""
        self.session_timeout_ms = session_timeout_ms
        longest_ms = session_timeout_ms // _HEARTBEATS_PER_SESSION
        if 0 < longest_ms < self._interval_ms:
            logger.warning(
                "heartbeats_sooner broker=%d interval_ms=%d configured_ms=%d session_timeout_ms=%d",
                self._id(),
                longest_ms,
                self._interval_ms,
                session_timeout_ms,
            )
            self._interval_ms = longest_ms
            self._response_timeout_ms = min(self._response_timeout_ms, session_timeout_ms // 2)
            self._wake.set()
        if session_timeout_ms > 0:  # after that time, other brokers may lead
            self._response_timeout_ms = min(self._response_timeout_ms, session_timeout_ms)

    async def _next_response(self, active: ActiveController, call: BrokerSessionCall) -> BrokerHeartbeatResponse | None:
        """Waits for the next answer, however long it takes. Returns None if the stream ended."""
        read = start_awaited(_read(call))
        try:
            while not (await asyncio.wait({read}, timeout=self._response_timeout_ms / 1000))[0]:
                self._client.suspect(active)
            return await read
        finally:
            await end_tasks(read)  # even if the read fails at the moment when this task is cancelled

    async def _send(self, call: BrokerSessionCall, epoch: BrokerEpoch) -> None:
        reported: ProblemReport | None = None  # each stream begins with all of them: the controller may be a new one
        is_first = True
        while True:
            self._wake.clear()
            problems = self._problems()
            sent_ms = self._clock.monotonic_ms()  # the loop may stall before it learns that the write has ended
            heartbeat = BrokerHeartbeat(
                broker_id=self._id(),
                broker_epoch=epoch,
                metadata_end_offset=self._image.end_offset,
                want_shutdown=self._want_shutdown,
                want_fence=not self._ready_to_unfence,
                unclean_start=self._is_unclean_start,
                disk=self._disk(),
                problems=None if problems is reported else problems,
                clock=self._clock.stamp(),
            )
            self._fill_heartbeat(heartbeat, is_first)
            try:
                await call.write(heartbeat)
            except (grpc.RpcError, grpc.aio.BaseError, asyncio.InvalidStateError):
                return  # the stream has ended, which its reader sees too
            reported = problems
            is_first = False
            self.last_heartbeat = SentHeartbeat(epoch, sent_ms, self._interval_ms)
            try:
                async with asyncio.timeout(self._interval_ms / 1000):
                    await self._wake.wait()
            except TimeoutError:
                continue

    async def _register_again(self) -> None:
        logger.warning("broker_registering_again broker=%d old_epoch=%d", self._id(), self.broker_epoch)
        if self._state in (BrokerState.RECOVERY, BrokerState.RUNNING):
            self._enter(BrokerState.STARTING)
        await self._register(self._broker_epoch, None)

    async def _register(self, previous: BrokerEpoch | None, killed: BrokerEpoch | None) -> str:
        """Registers, however long the controllers take to answer."""
        assert self._registration is not None
        duplicate_since_ms = self._clock.monotonic_ms()
        refused_in_epoch: int | None = None
        while True:
            # Each attempt is a new command, because the previous one was answered.
            response = await self._client.submit_until_answered(self._registration.command(previous, killed))
            code = ErrorCode.of(response.error_code)
            if code is ErrorCode.NONE:
                if self._on_registered is not None:
                    await self._on_registered(BrokerEpoch(response.register_broker.broker_epoch))
                return self._registered(response)
            if code is ErrorCode.DUPLICATE_BROKER_REGISTRATION:
                now_ms = self._clock.monotonic_ms()  # the answer may have taken long, if no controller was active
                # Each new controller gives the former process time to report, so the wait begins again.
                if refused_in_epoch != self._client.controller_epoch:
                    refused_in_epoch = self._client.controller_epoch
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
        self._last_contact_s = asyncio.get_running_loop().time()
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


async def _read(call: BrokerSessionCall) -> BrokerHeartbeatResponse | None:
    response = await call.read()
    return response if isinstance(response, BrokerHeartbeatResponse) else None
