"""Tells the coordinator that the process of a transactional producer is alive.

The producer keeps a call to its coordinator open, and sends heartbeats on it. If the process is killed, the coordinator
notices the broken connection, and aborts the open transaction after some seconds instead of `transaction_timeout_ms`.
Until then, consumers that read only committed records would be blocked. A call that breaks is repeated at once.
"""

import asyncio
import logging
from collections.abc import Callable
from random import Random
from typing import Final

from ...base.background import start_task
from ...proto.broker_pb2 import ProducerHeartbeat, ProducerSessionResponse
from ...proto.errors import ErrorCode, KafkaError
from ...transport.cancellation import end_tasks
from ..network.backoff import client_backoff
from ..network.coordinator import CoordinatorClient

logger = logging.getLogger(__name__)

HEARTBEAT_S: Final = 3.0
"""Brokers treat a connection without heartbeats for 10 s as one of a paused process."""
_LASTED_S: Final = 1.0
"""A call that lasted this long does not count as a failure, because every call ends when its login expires."""


class ProducerSession:
    """Runs on the producer's event loop."""

    def __init__(
        self, coordinator: CoordinatorClient, heartbeat: Callable[[], ProducerHeartbeat], random: Random
    ) -> None:
        self._coordinator = coordinator
        self._heartbeat = heartbeat
        self._random = random
        self._running: asyncio.Task[None] | None = None

    def begin(self) -> None:
        """Starts the session, once the producer has a producer id. Ends an earlier call."""
        if self._running is not None:
            self._running.cancel()
        self._running = start_task(self._run(), name="producer-session")

    async def close(self) -> None:
        """Ends the session. If a transaction is open, the coordinator aborts it soon."""
        # The traceback of the cancelled task would keep the call alive, and with it the socket.
        running, self._running = self._running, None
        await end_tasks(running)

    async def _run(self) -> None:
        backoff = client_backoff(self._random)
        now_s = asyncio.get_running_loop().time
        while True:
            wait_ms = backoff.next_ms()
            asked = self._heartbeat()
            began_s = now_s()
            try:
                response: ProducerSessionResponse = await self._coordinator.stay_connected(
                    "HoldProducerSession", self._heartbeat, HEARTBEAT_S
                )
                error = ErrorCode.of(response.error_code)
                if not error.retriable and asked == self._heartbeat():
                    return  # the producer was fenced, and learns this from its next request
                self._coordinator.note(error)  # or its epoch was raised while the call was on its way
            except KafkaError as error:
                logger.debug("producer_session_broken name=%s error=%s", self._coordinator.name, error)
                if now_s() - began_s >= _LASTED_S:
                    backoff.reset()
            await asyncio.sleep(wait_ms / 1000)
