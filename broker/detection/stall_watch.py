"""Keeps a broker from being fenced while its event loop is blocked for a few seconds.

Any call to a busy disk can block the loop for that long, and the same loop sends the heartbeats. Fencing the broker
would move its leaderships, and producers without idempotence would write duplicates. So while the heartbeats are late,
a thread tells the controllers that the broker is alive. It stops after `broker.stall.grace.ms`, so that a broker whose
disk hangs forever is still replaced.

A process that is suspended, isolated or dead cannot send these reports, so they do not delay its fencing.
"""

import asyncio
import threading
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from typing import Any, Final

from ...base.background import RESTART_PAUSE_MS_MAX, report_failure
from ...base.clock import Clock
from ...proto.controller_pb2 import ReportStallRequest
from ...proto.controller_pb2_grpc import ControllerStub
from ...proto.identifiers import BrokerId
from ...transport.channels import blocking_controller_channel
from ...transport.node_network import NodeNetwork
from .heartbeats import SentHeartbeat

_LATE_INTERVALS: Final = 1.5
"""Reports begin this many heartbeat intervals after the last heartbeat. A session lasts at least four intervals."""
_PAUSE_INTERVALS: Final = 0.5
_FIRST_LOOK_S: Final = 0.5
_REPORT_TIMEOUT_S: Final = 2.0
_RESTART_PAUSE_S: Final = RESTART_PAUSE_MS_MAX / 1000


class StallWatch:
    """The thread that reports a broker's stalls. While it reports, it uses no file or log, since the disk may hang."""

    def __init__(
        self,
        broker_id: BrokerId,
        last_heartbeat: Callable[[], SentHeartbeat | None],
        controllers: Callable[[], Sequence[str]],
        clock: Clock,
        network: NodeNetwork,
        *,
        grace_ms: int,
    ) -> None:
        """Creates the watch.

        :param last_heartbeat: returns the latest heartbeat that was sent. The thread calls it.
        :param controllers: returns the addresses of the controllers. The thread calls it.
        :param grace_ms: for how long after the last heartbeat a stall is reported. 0 turns the watch off.
        """
        self._broker_id = broker_id
        self._last_heartbeat = last_heartbeat
        self._controllers = controllers
        self._clock = clock
        self._network = network
        self._grace_ms = grace_ms
        self._stopped = threading.Event()
        self._thread: threading.Thread | None = None

    def start(self) -> None:
        """Starts the thread, unless the watch is turned off."""
        if self._grace_ms:
            loop = asyncio.get_running_loop()
            self._thread = threading.Thread(target=self._run, args=(loop,), name="stall-watch", daemon=True)
            self._thread.start()

    def stop(self) -> None:
        """Ends the thread, without waiting for any controller."""
        self._stopped.set()
        if self._thread is not None:
            self._thread.join()

    def _run(self, loop: asyncio.AbstractEventLoop) -> None:
        while not self._stopped.is_set():
            try:
                self._watch()
            except Exception as error:  # noqa: BLE001 - the outermost loop of the thread
                loop.call_soon_threadsafe(partial(report_failure, error, name="stall-watch"))
                self._stopped.wait(_RESTART_PAUSE_S)

    def _watch(self) -> None:
        if self._stopped.wait(_FIRST_LOOK_S):
            return
        # gRPC imports modules when it opens its first blocking channel. Do that now, while the disk still works.
        blocking_controller_channel(self._controllers()[0], self._network).close()
        while not self._stopped.is_set():
            last = self._last_heartbeat()
            if last is None:
                self._stopped.wait(_FIRST_LOOK_S)
            elif self._is_late(last):
                self._report(last)
            else:
                self._pause(last)

    def _is_late(self, last: SentHeartbeat) -> bool:
        """Returns True if the heartbeat after `last` is late, and the grace has not run out."""
        silent_ms = self._clock.monotonic_ms() - last.sent_ms
        return last is self._last_heartbeat() and last.interval_ms * _LATE_INTERVALS <= silent_ms < self._grace_ms

    def _pause(self, last: SentHeartbeat) -> None:
        self._stopped.wait(last.interval_ms * _PAUSE_INTERVALS / 1000)

    def _report(self, last: SentHeartbeat) -> None:
        """Reports the stall until it ends or the grace runs out. The responses are ignored.

        The reports go to all controllers. If the active one runs in this process, it is stalled too, and another one
        takes over.
        """
        request = ReportStallRequest(broker_id=self._broker_id, broker_epoch=last.broker_epoch)
        with ExitStack() as opened:
            channels = [
                opened.enter_context(blocking_controller_channel(address, self._network))
                for address in self._controllers()
            ]
            stubs: list[Any] = [ControllerStub(channel) for channel in channels]
            calls: list[Any] = []  # gRPC cancels a call when the last reference to it is dropped
            while self._is_late(last) and not self._stopped.is_set():
                calls = [call for call in calls if not call.done()]
                calls += [stub.ReportStall.future(request, timeout=_REPORT_TIMEOUT_S) for stub in stubs]
                self._pause(last)
