"""Requests producer ids from the cluster, one at a time, when the sender needs one."""

import asyncio
from collections.abc import Callable
from typing import Final

from ...base.background import start_task
from ...proto.broker_pb2 import InitProducerIdRequest
from ...proto.errors import ErrorCode, KafkaError, error_for
from ...proto.identifiers import NONE_ID
from ...transport.cancellation import end_tasks
from ..network.cluster_client import ClusterClient

_GOAL: Final = "for a producer id"
_ATTEMPT_MS: Final = 2000
"""After this time another broker is asked. An unused id does no harm."""


class ProducerIdSource:
    """The producer id for new partitions, or -1 if there is none yet."""

    def __init__(
        self,
        cluster: ClusterClient,
        *,
        timeout_ms: int,
        on_ready: Callable[[], None],
        on_refused: Callable[[KafkaError], None],
    ) -> None:
        self.producer_id = -1
        self._cluster = cluster
        self._timeout_ms = timeout_ms
        self._on_ready = on_ready
        self._on_refused = on_refused
        self._task: asyncio.Task[None] | None = None

    def request(self) -> None:
        """Requests a new id, unless a request is already running. `on_ready` is called after each attempt."""
        if self._task is None or self._task.done():
            self._task = start_task(self._ask(), name="producer-id")

    async def close(self) -> None:
        """Cancels a running request."""
        await end_tasks(self._task)

    async def _ask(self) -> None:
        request = InitProducerIdRequest(producer_id=NONE_ID, producer_epoch=NONE_ID)
        try:
            response = await self._cluster.call_any("InitProducerId", request, self._timeout_ms, attempt_ms=_ATTEMPT_MS)
            code = ErrorCode.of(response.error_code)
            if code is ErrorCode.NONE:
                self.producer_id = response.producer_id
                self._cluster.waits.ended(_GOAL)
            elif code.retriable:
                self._cluster.waits.failed(_GOAL, response.error_message or code.message)
                await asyncio.sleep(0.05)
            else:
                raise error_for(code, response.error_message)
        except KafkaError as error:
            if error.retriable:
                self._cluster.waits.failed(_GOAL, error, at_once=True)  # `call_any` has already retried
            else:
                self._on_refused(error)
        self._task = None
        self._on_ready()
