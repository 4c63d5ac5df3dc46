"""Keeps a job stream in its share group: sends its heartbeats, and handles them at the coordinator."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from ...proto.errors import (
    ErrorCode,
    GroupIdNotFoundError,
    KafkaError,
    error_for,
)
from ...proto.forwarding_pb2 import ForwardedHeartbeat, ForwardedRequest, ForwardedResponse
from ..groups.coordinator import GroupCoordinator
from ..groups.modern.membership import JOIN_EPOCH, LEAVE_EPOCH
from ..groups.share_request import GATEWAY_RACK, ShareHeartbeatRequest
from ..peers.links import Link, Links, ask
from ..peers.routing import Retries, peer_backoff
from ..peers.service import Held

if TYPE_CHECKING:
    from .job_source import Taker

_JOIN_MS: Final = 60_000
_HEARTBEAT_MS: Final = 10_000
_LEAVE_MS: Final = 2_000
_JOIN_AGAIN: Final = (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.GROUP_ID_NOT_FOUND)


class Membership:
    """Sends the heartbeats, at the broker that has the stream."""

    def __init__(self, links: Links, groups: GroupCoordinator, taker: Taker, topics: Sequence[str]) -> None:
        self._links = links
        self._groups = groups
        self._taker = taker
        self._topics = topics
        self._epoch = JOIN_EPOCH
        self._interval_ms = 0
        self._link: Link | None = None  # to the last coordinator
        self._is_due = asyncio.Event()

    async def join(self) -> None:
        """Returns when the group has its start offsets.

        :raises KafkaError: it refuses, or has no coordinator.
        """
        retries = Retries(_JOIN_MS)
        while True:
            try:
                return await self._heartbeat()
            except GroupIdNotFoundError as error:
                raise GroupIdNotFoundError(f"{str(error).rstrip('.')}; choose another name for the group") from error
            except KafkaError as error:
                await retries.pause_or_raise(error)

    async def stay(self) -> None:
        """Sends heartbeats until it is cancelled.

        :raises KafkaError: the group refuses the member permanently.
        """
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._interval_ms / 1000):
                    await self._is_due.wait()
            self._is_due.clear()
            backoff = peer_backoff()
            while not await self._has_stayed():
                await backoff.pause()

    async def _has_stayed(self) -> bool:
        try:
            await self._heartbeat()
        except KafkaError as error:
            if error.error_code in _JOIN_AGAIN and self._epoch != JOIN_EPOCH:
                self._epoch = JOIN_EPOCH
            elif not error.retriable:
                raise
            return False
        return True

    def topics_changed(self) -> None:
        """Sends the next heartbeat at once.

        New partitions get their start offsets with a heartbeat, and give no jobs before.
        """
        self._is_due.set()

    async def _heartbeat(self) -> None:
        coordinator = await self._groups.find(self._taker.group_id)
        if isinstance(coordinator, ErrorCode):
            raise error_for(coordinator)
        link = self._links.to(coordinator)
        if link is not self._link:
            self.close()  # so that the earlier coordinator forgets the member
            self._link = link
        response = await ask(link, self._request(self._epoch), _HEARTBEAT_MS)
        self._epoch = response.member_epoch
        self._interval_ms = response.heartbeat_interval_ms

    def _request(self, epoch: int) -> ForwardedRequest:
        view = self._taker.caller.view
        heartbeat = ForwardedHeartbeat(
            group_id=self._taker.group_id,
            member_id=self._taker.member_id,
            member_epoch=epoch,
            topics=self._topics if epoch == JOIN_EPOCH else (),
            client_id=view.called,
            client_host=f"/{view.client.host}",
        )
        requester = ForwardedRequest.Requester(owner=view.client.owner)
        return ForwardedRequest(heartbeat=heartbeat, requester=requester)

    async def leave(self) -> None:
        """Returns when the coordinator knows. If it cannot be told, the member's session runs out."""
        if self._link is not None:
            with suppress(KafkaError):
                await ask(self._link, self._request(LEAVE_EPOCH), _LEAVE_MS)
            self._link = None

    def close(self) -> None:
        """Leaves the group like `leave`, but does not wait."""
        link, self._link = self._link, None
        if link is not None:
            link.tell(self._request(LEAVE_EPOCH))


class Heartbeats:
    """Handles heartbeats at the coordinator. A member leaves when the broker that has its stream dies."""

    def __init__(self, groups: GroupCoordinator, links: Links) -> None:
        self._groups = groups
        self._links = links

    async def heartbeat(self, request: ForwardedRequest, held: Held) -> ForwardedResponse:
        """Serves a heartbeat that came through `ForwardingService`."""
        asked = request.heartbeat
        if asked.member_epoch == LEAVE_EPOCH:
            held.pop(asked.member_id, None)
        elif asked.member_id not in held:
            held[asked.member_id] = _Member(self._groups, self._links, _request_of(asked, LEAVE_EPOCH))
        result = await self._groups.share_heartbeat(_request_of(asked, asked.member_epoch, request.requester.owner))
        if result.error:
            raise error_for(result.error, result.message)
        return ForwardedResponse(member_epoch=result.member_epoch, heartbeat_interval_ms=result.heartbeat_interval_ms)


class _Member:
    def __init__(self, groups: GroupCoordinator, links: Links, leave: ShareHeartbeatRequest) -> None:
        self._groups = groups
        self._links = links
        self._leave = leave

    def close(self) -> None:
        self._links.spawn(self._groups.share_heartbeat(self._leave))


def _request_of(asked: ForwardedHeartbeat, epoch: int, user: str = "") -> ShareHeartbeatRequest:
    return ShareHeartbeatRequest(
        group_id=asked.group_id,
        member_id=asked.member_id,
        member_epoch=epoch,
        subscribed_topic_names=tuple(asked.topics) if epoch == JOIN_EPOCH else None,
        rack_id=GATEWAY_RACK,
        client_id=asked.client_id,
        client_host=asked.client_host,
        user=user,
    )
