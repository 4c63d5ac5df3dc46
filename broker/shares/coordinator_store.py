"""The `StateStore` of a broker: sends each call to the group's coordinator, and follows it when it moves."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from ...base.backoff import Backoff
from ...base.clock import Clock
from ...base.timeouts import GrowingTimeouts
from ...proto.errors import ErrorCode, NetworkError
from ...proto.identifiers import BrokerId, LeaderEpoch, TopicIdPartition
from ...proto.share_state_pb2 import SharePartitionResponse, ShareStateRequest
from .snapshot_codec import decode_snapshot, encode_snapshot
from .state_requests import AskBroker, answers_of, partition_request, requests_for
from .stored_state import EncodedWrite, LoadedState, StateWrite

logger = logging.getLogger(__name__)

_CALL_MS: Final = 5_000
"""No attempt begins later than this after the call."""
_ATTEMPT_MS: Final = 3_000
"""The timeout of one attempt, at first. By then, a hung coordinator may have been replaced."""
_PAUSE_MS_MIN: Final = 10
_PAUSE_MS_MAX: Final = 200
_TRY_AGAIN: Final = frozenset(
    {ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.COORDINATOR_NOT_AVAILABLE}
)

type WriteHere = Callable[[str, Sequence[EncodedWrite]], Awaitable[list[ErrorCode]]]
"""Gives a group's writes to the coordinator on this broker. NOT_COORDINATOR if that does not have the group."""


class CoordinatorStore:
    """Implements `StateStore`. Requests are idempotent, and are retried until a coordinator decides or time is up."""

    def __init__(
        self, coordinator_of: Callable[[str], BrokerId | None], ask: AskBroker, write_here: WriteHere, clock: Clock
    ) -> None:
        """Creates the store. `coordinator_of` takes a group id, and returns None while the group has no coordinator."""
        self._coordinator_of = coordinator_of
        self._ask = ask
        self._write_here = write_here
        self._clock = clock
        self._timeouts = GrowingTimeouts()

    async def load(
        self, group_id: str, partition: TopicIdPartition, leader_epoch: LeaderEpoch
    ) -> LoadedState | ErrorCode:
        wanted = [partition_request(partition, leader_epoch=leader_epoch)]
        (answer,) = await self._call(
            ShareStateRequest(kind=ShareStateRequest.LOAD, group_id=group_id, partitions=wanted)
        )
        if answer.error_code:
            return ErrorCode.of(answer.error_code)
        return LoadedState(answer.state_epoch, decode_snapshot(answer.snapshot), answer.retry_fence)

    async def write(self, group_id: str, writes: Sequence[StateWrite]) -> list[ErrorCode]:
        encoded = [
            (name, epoch, sequence, encode_snapshot(snapshot), base) for name, epoch, sequence, snapshot, base in writes
        ]
        # Each acknowledgement waits for a write. A request to this very broker would cost more than the append.
        errors = await self._write_here(group_id, encoded)
        return errors if _TRY_AGAIN.isdisjoint(errors) else await self._send(group_id, encoded)

    async def _send(self, group_id: str, writes: Sequence[EncodedWrite]) -> list[ErrorCode]:
        await asyncio.sleep(0)  # a write is started eagerly, and the timeout of a request needs a task
        wanted = [
            partition_request(partition, state_epoch=epoch, sequence=sequence, snapshot=snapshot, base_sequence=base)
            for partition, epoch, sequence, snapshot, base in writes
        ]
        requests = requests_for(ShareStateRequest.WRITE, group_id, wanted)
        calls = (
            [await self._call(*requests)] if len(requests) == 1 else await asyncio.gather(*map(self._call, requests))
        )
        return [ErrorCode.of(answer.error_code) for answers in calls for answer in answers]

    async def check(self, group_id: str, partition: TopicIdPartition, state_epoch: int) -> ErrorCode:
        wanted = [partition_request(partition, state_epoch=state_epoch)]
        (answer,) = await self._call(
            ShareStateRequest(kind=ShareStateRequest.CHECK, group_id=group_id, partitions=wanted)
        )
        return ErrorCode.of(answer.error_code)

    async def _call(self, request: ShareStateRequest) -> Sequence[SharePartitionResponse]:
        ends_ms = self._clock.monotonic_ms() + _CALL_MS
        backoff = Backoff(_PAUSE_MS_MIN, _PAUSE_MS_MAX)
        while (answers := await self._attempt(request)) is None:
            if self._clock.monotonic_ms() + backoff.upcoming_ms >= ends_ms:
                logger.info("share_state_not_available group=%s waited_ms=%d", request.group_id, _CALL_MS)
                unknown = SharePartitionResponse(error_code=ErrorCode.COORDINATOR_NOT_AVAILABLE)
                return [unknown] * len(request.partitions)
            await backoff.pause()
        return answers

    async def _attempt(self, request: ShareStateRequest) -> Sequence[SharePartitionResponse] | None:
        """Sends the request once. Returns the answers, or None if no coordinator has decided."""
        broker_id = self._coordinator_of(request.group_id)
        if broker_id is None:
            return None
        try:
            with self._timeouts.attempt((broker_id, request.group_id, request.kind), _ATTEMPT_MS) as attempt:
                answers = await answers_of(self._ask, broker_id, request, attempt.timeout_ms)
        except NetworkError as error:
            logger.debug("share_state_call_failed group=%s broker=%d error=%s", request.group_id, broker_id, error)
            return None
        return None if any(answer.error_code in _TRY_AGAIN for answer in answers) else answers
