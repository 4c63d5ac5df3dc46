"""A broker's heartbeats to the active controller, and how long that controller has been silent.

The heartbeats and their responses travel on one stream, so each side notices at once if the other's process dies. A
controller that hangs or is isolated leaves the stream open. The broker therefore suspects the controller when a
response is overdue, and opens a new stream when the tracker finds another controller or a better connection.

While a disk hangs, no heartbeat is sent, so that the controllers fence the broker (`log/storage/disk_calls.py`).

`membership/lifecycle.py` decides what the heartbeats say, and acts on the responses.
"""

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

import grpc
import grpc.aio

from ...base.background import keep_running, start_awaited, start_task
from ...base.backoff import jittered
from ...base.clock import Clock
from ...proto.controller_pb2 import BrokerHeartbeat, BrokerHeartbeatResponse
from ...proto.errors import ErrorCode
from ...proto.identifiers import BrokerEpoch, BrokerId
from ...transport.cancellation import end_tasks
from .controller_search import ActiveController
from .controller_tracker import ControllerReplacedError, ControllerTracker
from .standby_greetings import greet_standbys

logger = logging.getLogger(__name__)

CONTROLLER_LOST_MS_MAX: Final = 5_000
"""The status fails once a broker has heard no active controller for this long, even if its session lasts longer."""
_HEARTBEATS_PER_SESSION: Final = 4
"""A broker sends at least this many heartbeats within one session timeout."""
_RECONNECT_PAUSE_MS: Final = 10
_UNKNOWN_EPOCH_ERRORS: Final = frozenset({ErrorCode.STALE_BROKER_EPOCH, ErrorCode.BROKER_ID_NOT_REGISTERED})

type BrokerSessionCall = grpc.aio.StreamStreamCall[BrokerHeartbeat, BrokerHeartbeatResponse]


class SentHeartbeat(NamedTuple):
    """When a heartbeat was sent, by the monotonic clock, and how soon after it the next one is due."""

    broker_epoch: BrokerEpoch
    sent_ms: int
    interval_ms: int


class BrokerHeartbeats:
    """Sends a broker's heartbeats, and measures the controller's silence. Use it from one event loop."""

    def __init__(
        self,
        tracker: ControllerTracker,
        clock: Clock,
        *,
        interval_ms: int,
        make_heartbeat: Callable[[bool], BrokerHeartbeat],
        on_response: Callable[[BrokerHeartbeatResponse], None],
        on_fatal: Callable[[Exception], None],
        is_held_back: Callable[[], bool] = lambda: False,
    ) -> None:
        """Creates the heartbeats. `run` sends them.

        :param interval_ms: the time between two heartbeats. It is shortened if the session timeout requires that.
        :param make_heartbeat: returns the next heartbeat. Its argument is True for the first one of a stream.
        :param on_response: called with each response that has no error.
        :param on_fatal: called if the task that writes the heartbeats fails.
        :param is_held_back: returns True while no heartbeat may be sent.
        """
        self._tracker = tracker
        self._clock = clock
        self._interval_ms = interval_ms
        self._response_timeout_ms = 2 * interval_ms + 250  # after this long, a response is overdue
        self._make_heartbeat = make_heartbeat
        self._on_response = on_response
        self._on_fatal = on_fatal
        self._is_held_back = is_held_back
        self.session_timeout_ms = 0
        """The active controller fences a broker that is silent for this long. It is 0 until the first response."""
        self.last_sent: SentHeartbeat | None = None
        """The latest heartbeat. Other threads may read this."""
        self.silent_since_s = 0.0
        """When a controller last responded, or `reset_silence` was called, by the event loop's clock."""
        self._confirmed_ms: int | None = None  # when a controller last said that this broker is not fenced
        self._wake = asyncio.Event()  # set to send the next heartbeat at once

    @property
    def is_in_touch(self) -> bool:
        """True if the active controller has recently confirmed that this broker is not fenced.

        A broker that is isolated or suspended may be fenced, and lose its leaderships, without hearing of it. This
        turns False before that can happen, because a response is overdue before the session expires.
        """
        confirmed_ms = self._confirmed_ms
        return confirmed_ms is not None and self._clock.monotonic_ms() - confirmed_ms <= self._response_timeout_ms

    @property
    def silent_s(self) -> float:
        """The seconds since an active controller last responded, or 0 if no response is overdue."""
        silent_s = asyncio.get_running_loop().time() - self.silent_since_s
        return silent_s if silent_s * 1000 > self._response_timeout_ms else 0.0

    @property
    def has_lost_controller(self) -> bool:
        """True if no active controller has responded for so long that this broker may be fenced without knowing it."""
        return self.silent_s * 1000 > min(self.session_timeout_ms or CONTROLLER_LOST_MS_MAX, CONTROLLER_LOST_MS_MAX)

    def send_now(self) -> None:
        """Sends the next heartbeat at once, for example because the disk is full or an election waits for it."""
        self._wake.set()

    def reset_silence(self) -> None:
        """Counts the controller's silence from now on."""
        self.silent_since_s = asyncio.get_running_loop().time()

    async def run(self, broker_id: BrokerId, epoch: BrokerEpoch) -> None:
        """Sends heartbeats to whichever controller is active. Returns when the controllers no longer know `epoch`."""
        while True:
            active = await self._tracker.active()
            try:
                code = await self._tracker.while_active(active, self._run_stream(active, broker_id, epoch))
                if code in _UNKNOWN_EPOCH_ERRORS:
                    return
                self._tracker.report_failure(active, "the broker's session ended")
            except ControllerReplacedError:
                continue
            except grpc.aio.AioRpcError as error:
                self._tracker.report_failure(active, f"the broker's session broke: {error.code().name}")
                await asyncio.sleep(jittered(_RECONNECT_PAUSE_MS) / 1000)

    async def _run_stream(self, active: ActiveController, broker_id: BrokerId, epoch: BrokerEpoch) -> ErrorCode:
        """Sends heartbeats on one stream until it ends. Returns the error that ended it, or NONE if it was closed."""
        call: BrokerSessionCall = active.link.stub.BrokerSession()
        sender = start_task(self._send(call, epoch), name="heartbeat-writer", on_fatal=self._on_fatal)
        greeter = keep_running(partial(greet_standbys, self._tracker, self._is_held_back), name="greet-standbys")
        try:
            while True:
                response = await self._next_response(active, call)
                if response is None:
                    return ErrorCode.NONE
                self.reset_silence()
                self._adapt_to_session(broker_id, response.session_timeout_ms)
                code = ErrorCode.of(response.error_code)
                if code is not ErrorCode.NONE:
                    logger.info("heartbeat_refused broker=%d epoch=%d error=%s", broker_id, epoch, code.name)
                    return code
                self._tracker.known.learn(response.controllers)
                self._on_response(response)
                self._confirmed_ms = None if response.is_fenced else self._clock.monotonic_ms()
        finally:
            self._confirmed_ms = None  # the controllers may fence a broker soon after its stream breaks
            call.cancel()
            await end_tasks(sender, greeter)

    def _adapt_to_session(self, broker_id: BrokerId, session_timeout_ms: int) -> None:
        """Shortens the heartbeat interval and the response timeout if they are too long for the session timeout."""
        self.session_timeout_ms = session_timeout_ms
        longest_ms = session_timeout_ms // _HEARTBEATS_PER_SESSION
        if 0 < longest_ms < self._interval_ms:
            logger.warning(
                "heartbeats_sooner broker=%d interval_ms=%d configured_ms=%d session_timeout_ms=%d",
                broker_id,
                longest_ms,
                self._interval_ms,
                session_timeout_ms,
            )
            self._interval_ms = longest_ms
            self._response_timeout_ms = min(self._response_timeout_ms, session_timeout_ms // 2)
            self._wake.set()
        if session_timeout_ms > 0:  # once the session has expired, other brokers may lead this one's partitions
            self._response_timeout_ms = min(self._response_timeout_ms, session_timeout_ms)

    async def _next_response(self, active: ActiveController, call: BrokerSessionCall) -> BrokerHeartbeatResponse | None:
        """Returns the next response, or None if the stream has ended. Suspects the controller while it is overdue."""
        read = start_awaited(_read(call))
        try:
            while not (await asyncio.wait({read}, timeout=self._response_timeout_ms / 1000))[0]:
                if not self._is_held_back():
                    self._tracker.suspect(active)
            return await read
        finally:
            await end_tasks(read)  # also collects the error of a read that fails just as this task is cancelled

    async def _send(self, call: BrokerSessionCall, epoch: BrokerEpoch) -> None:
        is_first = True
        while True:
            while self._is_held_back():
                self.last_sent = None  # or the stall watch would tell the controllers that all is well
                await asyncio.sleep(self._interval_ms / 1000)
            self._wake.clear()
            # Read the clock before the write, because the event loop may stall before this task runs again.
            sent_ms = self._clock.monotonic_ms()
            heartbeat = self._make_heartbeat(is_first)
            try:
                await call.write(heartbeat)
            except grpc.RpcError, grpc.aio.BaseError, asyncio.InvalidStateError:
                return  # the stream has ended, and `_run_stream` handles that
            is_first = False
            self.last_sent = SentHeartbeat(epoch, sent_ms, self._interval_ms)
            try:
                async with asyncio.timeout(self._interval_ms / 1000):
                    await self._wake.wait()
            except TimeoutError:
                continue


async def _read(call: BrokerSessionCall) -> BrokerHeartbeatResponse | None:
    response = await call.read()
    return response if isinstance(response, BrokerHeartbeatResponse) else None
