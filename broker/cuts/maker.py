"""Leads all leaders through the steps of a cut, which `leader.py` explains."""

import asyncio
import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final

from ...base.background import start_awaited
from ...base.clock import Clock
from ...base.shielding import mark_as_seen
from ...cluster.image import MetadataImage
from ...proto.errors import KafkaError
from ...proto.forwarding_pb2 import ForwardedRequest
from ...proto.identifiers import BrokerId
from ...proto.rounds_pb2 import RoundRequest, RoundResponse, TiedPartitions
from ...transport.cancellation import end_tasks
from ..membership.metadata_follower import MetadataFollower
from ..peers.links import Links, ask
from .leader import WAIT_MS, RestorePointError, obstacle

HOLD_MS: Final = 200
"""The longest time that transactions wait for a cut before they may commit again.

It doubles after each failed cut, up to `_HOLD_MS_MAX`.
"""
_HOLD_MS_MAX: Final = 1_000


class CutMaker:
    """Takes one cut at a time. Its methods raise `RestorePointError` if the attempt has failed."""

    def __init__(
        self, links: Links, metadata: MetadataFollower, wrap: Callable[[RoundRequest], ForwardedRequest]
    ) -> None:
        """Creates the maker. `wrap` addresses a step to the leaders' handler for this kind of cut."""
        self._links = links
        self._metadata = metadata
        self._wrap = wrap
        self._hold_ms = HOLD_MS

    def new_request(self, image: MetadataImage) -> RoundRequest:
        """Returns the request for all steps of a new attempt."""
        hold_ms = int(self._hold_ms * self._links.timeout_factor)
        return RoundRequest(cut_id=int.from_bytes(os.urandom(8)), round=image.end_offset, hold_ms=hold_ms)

    async def take(self, leaders: Iterable[BrokerId], request: RoundRequest, clock: Clock) -> int:
        """Takes the cut that these leaders have prepared, and returns its wall time."""
        self._hold_ms = min(2 * self._hold_ms, _HOLD_MS_MAX)
        await self.ask_all(leaders, request, RoundRequest.HOLD)
        now_ms = clock.wall_ms()
        await self.ask_all(leaders, request, RoundRequest.TAKE_STARTS)
        await self.ask_all(leaders, request, RoundRequest.TAKE_ENDS)
        await self.ask_all(leaders, request, RoundRequest.RELEASE)
        self._hold_ms = HOLD_MS
        return now_ms

    @property
    def step_ms(self) -> int:
        return int(3 * WAIT_MS * self._links.timeout_factor)

    async def ask_all(
        self, brokers: Iterable[BrokerId], request: RoundRequest, step: RoundRequest.Step.ValueType
    ) -> list[RoundResponse]:
        request.step = step
        return await self.ask_each(dict.fromkeys(brokers, request), self.step_ms)

    async def ask_each(self, requests: Mapping[BrokerId, RoundRequest], timeout_ms: int) -> list[RoundResponse]:
        """Sends each broker its request, and returns all responses.

        It stops waiting and raises an error as soon as one of the brokers is fenced. That broker may be paused for a
        long time, and others lead its partitions by then.
        """
        tasks = [start_awaited(self.ask(broker_id, request, timeout_ms)) for broker_id, request in requests.items()]
        for task in tasks:
            task.add_done_callback(mark_as_seen)  # an early error is raised only when all brokers have answered
        try:
            while tasks:
                _, pending = await asyncio.wait(tasks, timeout=1)
                if not pending:
                    break
                for broker_id in requests:
                    broker = self._metadata.image.brokers.get(broker_id)
                    if broker is None or broker.fenced:
                        raise RestorePointError(f"broker {broker_id} was fenced")
            return [task.result() for task in tasks]
        finally:
            await end_tasks(*tasks)

    async def ask(self, broker_id: BrokerId, request: RoundRequest, timeout_ms: int) -> RoundResponse:
        try:
            response = await ask(self._links.to(broker_id), self._wrap(request), timeout_ms)
        except KafkaError as error:
            raise RestorePointError(f"broker {broker_id}: {error}") from error
        return response.round


def leaders_of(image: MetadataImage) -> list[BrokerId]:
    return sorted({partition.leader for _, partition in image.partitions() if partition.leader is not None})


def leaderless(image: MetadataImage) -> Iterator[TiedPartitions]:
    for topic, partition in image.partitions():
        if partition.leader is None:
            yield obstacle(f"{topic.name}-{partition.partition}", "has no leader")


def changed(image: MetadataImage, newer: MetadataImage, *, with_deleted: bool = True) -> list[TiedPartitions]:
    """Returns the partitions whose ends may not have come from their real leaders."""
    before = _epochs(image)
    now = _epochs(newer)
    names = {name for name, _, _ in (before ^ now if with_deleted else now - before)}
    return [obstacle(name, "was created, deleted or given a new leader during the backup") for name in sorted(names)]


def _epochs(image: MetadataImage) -> set[tuple[str, object, int]]:
    return {
        (f"{topic.name}-{partition.partition}", partition.topic_id, partition.leader_epoch)
        for topic, partition in image.partitions()
    }
