"""Sets up queues and sends jobs, so that a web request never waits long for brokers that are down.

A send has one deadline for all its steps. If it is slow, a probe begins to ask the brokers for metadata. If the send
then fails and the probe still has no response, there is an outage: all sends fail at once, until the probe gets one.
A failure alone would not do, because one queue can be unavailable while the others work.
"""

import asyncio
import logging
import weakref
from collections.abc import Mapping
from datetime import datetime
from typing import Any, Final

from ..base.background import start_task
from ..client import AsyncAdmin, AsyncProducer
from ..client.network.cluster_client import ClusterClient
from ..client.network.loop_thread import loop_thread
from ..client.producer import mark_internal
from ..proto.errors import IllegalStateError, KafkaError, KafkaTimeoutError, NodeNotReadyError
from ..transport.cancellation import end_tasks

logger = logging.getLogger(__name__)

_SLOW_SHARE: Final = 0.2
"""The probe begins when a send has used this share of its time."""
_PROBE_PAUSE_S: Final = 0.1


class JobSender:
    """Any thread can call the public methods. The work is done on the SDK's event loop, so it needs no lock."""

    def __init__(
        self,
        admin_arguments: Mapping[str, Any],
        producer: AsyncProducer[bytes, None],
        queue_options: Mapping[str, Any],
        timeout_ms: int,
    ) -> None:
        self._thread = loop_thread()
        self._admin_arguments = admin_arguments
        self._queue_options = queue_options
        self._timeout_ms = timeout_ms
        self._producer = producer
        self._setups: dict[str, asyncio.Task[None]] = {}  # by topic; they are running or have succeeded
        self._probe = _Probe()
        finalizer = weakref.finalize(self, self._thread.loop.call_soon_threadsafe, self._probe.cancel)
        finalizer.atexit = False

    @property
    def is_inherited(self) -> bool:
        """True in a forked child process, which needs a sender of its own."""
        return self._thread.is_inherited

    def ensure(self, topic: str) -> None:
        """Sets up a queue unless that was done before. Workers call this, so it has no deadline of its own."""
        self._thread.run(self._ensure(topic))

    def send(self, topic: str, value: bytes, delay: float | None, at: datetime | None) -> None:
        """Sends a job as `Connection.send` describes."""
        self._thread.run(self._send(topic, value, delay, at))

    def close(self) -> None:
        """Closes the connections. Each job is stored already, or its sender gets an error."""
        self._thread.run(self._close())

    async def _send(self, topic: str, value: bytes, delay: float | None, at: datetime | None) -> None:
        if self._probe.is_outage:
            raise NodeNotReadyError(f"the job was not sent, because the brokers are down: {self._probe.reason}")
        await self._producer.start()
        mark_internal(self._producer)
        slow_s = _SLOW_SHARE * self._timeout_ms / 1000
        probe_timer = self._thread.loop.call_later(slow_s, self._probe.start, self._producer._started().cluster)
        try:
            await self._send_in_time(topic, value, delay, at)
        except KafkaError as error:
            if error.retriable:
                self._probe.note_failed_send()
            if not self._probe.is_outage and topic in self._setups and self._setups[topic].done():
                del self._setups[topic]  # somebody may have deleted the queue
            raise
        finally:
            probe_timer.cancel()

    async def _send_in_time(self, topic: str, value: bytes, delay: float | None, at: datetime | None) -> None:
        outcome = "the queue's setup has not finished, so the job was not sent"
        try:
            async with asyncio.timeout(self._timeout_ms / 1000):
                await self._ensure(topic)
                outcome = "the job may or may not be stored"
                await self._producer.send_and_wait(topic, value, delay=delay, at=at)
        except TimeoutError:
            message = f"sending to {topic!r} took longer than send_timeout_ms={self._timeout_ms}; {outcome}"
            if self._probe.is_waiting:
                message += f"; {self._probe.reason}"
            raise KafkaTimeoutError(message) from None

    async def _ensure(self, topic: str) -> None:
        """Waits for the setup that all callers share. It outlasts their timeouts, so that a slow one finishes too."""
        setup = self._setups.get(topic)
        if setup is None:
            setup = self._setups[topic] = asyncio.create_task(self._set_up(topic))
            setup.add_done_callback(_retrieve_error)
        if not setup.done():
            await asyncio.wait([setup])
        if setup.cancelled():
            raise IllegalStateError("the connection was closed while it set up the queue")
        setup.result()

    async def _set_up(self, topic: str) -> None:
        try:
            async with AsyncAdmin(**self._admin_arguments) as admin:
                await admin.ensure_queue(topic, topics=[topic], **self._queue_options)
        except BaseException:
            del self._setups[topic]
            raise

    async def _close(self) -> None:
        await end_tasks(*self._setups.values())
        await self._probe.close()
        await self._producer.close(timeout=0)


class _Probe:
    """Asks the brokers for metadata until one of them responds."""

    def __init__(self) -> None:
        self.is_outage = False  # only while it is waiting
        self.reason = ""
        self._task: asyncio.Task[None] | None = None

    @property
    def is_waiting(self) -> bool:
        return self._task is not None

    def start(self, cluster: ClusterClient) -> None:
        """Begins to ask, unless it is doing so already."""
        if self._task is None:
            self.reason = "no broker responds"
            self._task = start_task(self._wait_for_response(cluster), name="probe-brokers")

    def note_failed_send(self) -> None:
        if self.is_waiting and not self.is_outage:
            self.is_outage = True
            logger.warning("brokers_down error=%s: sends fail at once until a broker responds", self.reason)

    def cancel(self) -> None:
        if self._task is not None:
            self._task.cancel()

    async def close(self) -> None:
        await end_tasks(self._task)

    async def _wait_for_response(self, cluster: ClusterClient) -> None:
        try:
            while not await self._responds(cluster):  # noqa: ASYNC110 - a broker does not announce its return
                await asyncio.sleep(_PROBE_PAUSE_S)
        finally:
            self.is_outage = False
            self._task = None

    async def _responds(self, cluster: ClusterClient) -> bool:
        try:
            await cluster.refresh()
        except KafkaError as error:
            self.reason = str(error)
            return not error.retriable  # a refused login is a response too, and the next send reports it
        return True


def _retrieve_error(setup: asyncio.Task[None]) -> None:
    """Keeps asyncio from logging an error that nobody waits for any more. The next send tries again."""
    if not setup.cancelled():
        setup.exception()
