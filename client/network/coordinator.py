"""Finds the coordinator of a group or of a transactional id, and sends requests to it, with retries.

The coordinator is the leader of a partition of __consumer_offsets or __transaction_state, so it can change. If a
response or an error suggests that a broker is no longer the coordinator (NOT_COORDINATOR, a broken connection, a
timeout), the next call looks for the coordinator again.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final

from ...base.shielding import shielded
from ...proto.broker_pb2 import GROUP, TRANSACTION, FindCoordinatorRequest, FindCoordinatorResponse, MetadataRequest
from ...proto.errors import (
    CoordinatorNotAvailableError,
    ErrorCode,
    KafkaError,
    KafkaTimeoutError,
    NetworkError,
    NodeNotReadyError,
    NotCoordinatorError,
    RequestTimedOutError,
    error_for,
)
from ...transport.cancellation import end_tasks
from ..structs import BrokerAddress
from .backoff import client_backoff
from .cluster_client import ClusterClient
from .transport import call, keep_open

logger = logging.getLogger(__name__)


_FIND_TIMEOUT_MS: Final = 5000
_FIND_ATTEMPT_MS: Final = 1500
_CALL_TIMEOUT_MS: Final = 3000
"""For one attempt, at first. If a coordinator hangs, the client looks for another one after this time."""
_WATCH_S: Final = 3.0
_ANOTHER_COORDINATOR: Final = (NetworkError, NodeNotReadyError, RequestTimedOutError, NotCoordinatorError)
_MOVED: Final = frozenset({ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE})


class CoordinatorClient:
    """The connection to the coordinator of one group or transactional id. It runs on one event loop."""

    def __init__(
        self, cluster: ClusterClient, name: str, *, is_transactional: bool = False, others: Sequence[str] = ()
    ) -> None:
        """Creates a client for the coordinator of `name`, which is a group id or a transactional id.

        :param others: further names to look up in the same request, for `coordinated`
        """
        self.name = name
        self.coordinated = [name]
        """`name`, and those of the others that had the same coordinator when it was last found."""
        self.refused: set[str] = set()
        """The groups among these names that the user may not describe."""
        self._names = [name, *others]
        self._of = _described(name, is_transactional)
        self._is_transactional = is_transactional
        self._cluster = cluster
        self._address: BrokerAddress | None = None
        self._finding: asyncio.Task[BrokerAddress] | None = None

    @property
    def address(self) -> BrokerAddress | None:
        """The address of the coordinator, or None if it is unknown."""
        return self._address

    async def close(self) -> None:
        """Cancels a running search."""
        await end_tasks(self._finding)

    async def find(self) -> None:
        """Returns when the coordinator is known.

        :raises KafkaError: there is currently none
        """
        if self._address is None:
            await self._find()

    async def call(self, name: str, request: Any, timeout_ms: float | None = None) -> Any:
        """Sends a request to the coordinator. The default timeout grows if the coordinator keeps missing it.

        :raises KafkaError: there is no coordinator, or it does not respond
        """
        address = self._address or await self._find()
        try:
            if timeout_ms is None:
                return await self._cluster.attempt(address, name, request, _CALL_TIMEOUT_MS)
            return await call(getattr(self._cluster.channels.stub(address), name), request, timeout_ms)
        except _ANOTHER_COORDINATOR:
            self._forget(address)
            raise

    async def call_patiently(self, name: str, request: Any, timeout_ms: float) -> Any:
        """Sends a request that the coordinator may take minutes to answer. Gives up if another broker becomes the
        coordinator.

        :raises NotCoordinatorError: another broker is the coordinator now
        :raises KafkaError: there is no coordinator, or it does not respond
        """
        asked = self._address or await self._find()
        task = asyncio.ensure_future(self.call(name, request, timeout_ms))
        try:
            while not (await asyncio.wait({task}, timeout=_WATCH_S))[0]:
                if await self._has_moved(asked):
                    raise NotCoordinatorError(f"the coordinator of {self._of} has moved")
            return task.result()
        finally:
            await end_tasks(task)

    async def stay_connected(self, name: str, heartbeat: Callable[[], Any], interval_s: float) -> Any:
        """Keeps a call to the coordinator open, with a heartbeat at each interval, until the coordinator responds.

        :raises NotCoordinatorError: another broker is the coordinator now
        :raises KafkaError: there is no coordinator, or the call has ended for another reason
        """
        address = self._address or await self._find()

        def next_heartbeat() -> Any:
            if self._address not in (None, address):
                raise NotCoordinatorError(f"the coordinator of {self._of} has moved")
            return heartbeat()

        try:
            if self._cluster.channels.logs_in:  # unlike a stream, a single call logs in again if it is refused
                await self._cluster.attempt(address, "GetMetadata", MetadataRequest(), _CALL_TIMEOUT_MS)
            return await keep_open(getattr(self._cluster.channels.stub(address), name), next_heartbeat, interval_s)
        except _ANOTHER_COORDINATOR:
            self._forget(address)
            raise

    async def retrying[Response](
        self,
        what: str,
        attempt: Callable[[], Awaitable[Response]],
        timeout_ms: float,
    ) -> Response:
        """Retries until the attempt succeeds, fails permanently or times out.

        :raises KafkaTimeoutError: with the last error
        :raises KafkaError: a retry would not help
        """
        backoff = client_backoff(self._cluster.random)
        goal = f"for a coordinator ({what})"
        reason = "the coordinator did not respond in time"
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                while True:
                    try:
                        response = await attempt()
                        self._cluster.waits.ended(goal)
                        return response
                    except KafkaError as error:
                        if not error.retriable:
                            raise
                        self.note(error.error_code)
                        reason = str(error)
                        self._cluster.waits.failed(goal, f"{self._of}: {error}")
                    await asyncio.sleep(backoff.next_ms() / 1000)
        except TimeoutError:
            self._address = None  # it may hang
            raise KafkaTimeoutError(f"{what} for {self._of} timed out: {reason}") from None

    def note(self, error: ErrorCode) -> None:
        """Forgets the coordinator if this error in a response means that it has changed."""
        if error in _MOVED:
            self._address = None

    def _forget(self, address: BrokerAddress) -> None:
        if self._address == address:
            self._address = None

    async def _has_moved(self, asked: BrokerAddress) -> bool:
        try:
            current = await self._find()
        except KafkaError as error:
            logger.debug("coordinator_not_found name=%s error=%s", self.name, error)
            return False
        return current != asked

    async def _find(self) -> BrokerAddress:
        """Looks for the coordinator. Simultaneous calls share one search."""
        if self._finding is None or self._finding.done():
            self._finding = asyncio.get_running_loop().create_task(self._ask())
        return await shielded(self._finding)

    async def _ask(self) -> BrokerAddress:
        if self._cluster.channels.redirects:  # if the cluster has grown, they may lead to the wrong broker
            await self._cluster.refresh()
        self._address = await self._ask_brokers()
        logger.info("coordinator_found name=%s broker=%s", self.name, self._address)
        return self._address

    async def _ask_brokers(self) -> BrokerAddress:
        request = FindCoordinatorRequest(
            group_ids=self._names, coordinator_type=TRANSACTION if self._is_transactional else GROUP
        )
        response: FindCoordinatorResponse = await self._cluster.call_any(
            "FindCoordinator", request, _FIND_TIMEOUT_MS, attempt_ms=_FIND_ATTEMPT_MS
        )
        self.refused = {
            entry.group_id
            for entry in response.coordinators
            if entry.error_code == ErrorCode.GROUP_AUTHORIZATION_FAILED
        }
        for coordinator in response.coordinators:
            if coordinator.group_id == self.name:
                if coordinator.error_code:
                    raise error_for(
                        coordinator.error_code, coordinator.error_message or f"no coordinator was found for {self._of}"
                    )
                self.coordinated = [
                    other.group_id
                    for other in response.coordinators
                    if not other.error_code and other.broker_id == coordinator.broker_id
                ]
                return BrokerAddress(coordinator.host, coordinator.port)
        raise CoordinatorNotAvailableError(f"no coordinator was found for {self._of}")


def _described(name: str, is_transactional: bool) -> str:
    return f"{'transactional id' if is_transactional else 'group'} {name!r}"
