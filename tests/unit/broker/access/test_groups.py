"""Consumer groups as one client may use them: permissions are asked again after a wait, and parts are refused alone."""

import asyncio
from typing import Any

from harness import classic_groups
from harness.fake_clock import FakeClock
from klamm.broker.access.client import Client
from klamm.broker.access.client_warnings import ClientWarnings
from klamm.broker.access.client_watch import ClientWatch
from klamm.broker.access.groups import ClientGroups
from klamm.broker.groups.group_request import (
    JoinResult,
    OffsetCommitRequest,
    OffsetCommitResult,
    OffsetToCommit,
    SyncResult,
)
from klamm.broker.security.authorizer import Authorizer
from klamm.broker.security.identity import ClientIdentity
from klamm.cluster.image import MetadataImage
from klamm.cluster.records import access_control_record
from klamm.cluster.security.acls import AccessControlEntry, Operation, PatternType, Permission, ResourceType
from klamm.node.security.authorization import Authorization
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import MetadataOffset, Offset

ANN = ClientIdentity("User:ann", "10.0.0.1")
REFUSED = ErrorCode.GROUP_AUTHORIZATION_FAILED


def may_read(kind: ResourceType, name: str) -> AccessControlEntry:
    return AccessControlEntry(kind, PatternType.LITERAL, name, "User:ann", "*", Operation.READ, Permission.ALLOW)


GROUP = may_read(ResourceType.GROUP, "g")


class World:
    """Ann, her permissions, and a coordinator that answers when the test says so."""

    def __init__(self, *entries: AccessControlEntry) -> None:
        self.image = MetadataImage.empty()
        for entry in entries:
            self.change(entry)
        self.asked: list[Any] = []
        self.response: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        coordinator: Any = self
        authorizer = Authorizer(Authorization(True), lambda: self.image, FakeClock())
        watch = ClientWatch(ClientWarnings(FakeClock()), lambda: self.image, "", "", "")
        self.groups = ClientGroups(coordinator, Client(ANN, authorizer), lambda: self.image, watch)

    def change(self, entry: AccessControlEntry, *, removed: bool = False) -> None:
        record = access_control_record(entry, removed=removed)
        self.image = self.image.replay([record], MetadataOffset(self.image.end_offset + 1))

    async def _ask(self, request: Any) -> Any:
        self.asked.append(request)
        return await self.response

    join = sync = commit_offsets = _ask


async def test_a_member_that_loses_the_permission_while_the_group_rebalances_learns_nothing_about_it() -> None:
    joined = JoinResult(ErrorCode.NONE, "m", 1, "consumer", "range")
    for call, request, result in (
        ("join", classic_groups.join("m"), joined),
        ("sync", classic_groups.sync(joined), SyncResult(ErrorCode.NONE, assignment=b"partitions")),
    ):
        world = World(GROUP)
        waiting = asyncio.ensure_future(getattr(world.groups, call)(request))
        await asyncio.sleep(0)
        assert len(world.asked) == 1
        world.change(GROUP, removed=True)
        world.response.set_result(result)
        response = await waiting
        assert (response.error, getattr(response, "assignment", b"")) == (REFUSED, b"")


async def test_offsets_are_committed_only_for_topics_that_the_client_may_read() -> None:
    world = World(GROUP, may_read(ResourceType.TOPIC, "mine"))
    topics = ("theirs", "mine", "theirs")
    offsets = tuple(OffsetToCommit(topic, number, Offset(5), None, "") for number, topic in enumerate(topics))
    world.response.set_result(OffsetCommitResult((ErrorCode.NONE,)))
    response = await world.groups.commit_offsets(OffsetCommitRequest("g", -1, "", None, offsets))
    refused = ErrorCode.TOPIC_AUTHORIZATION_FAILED
    assert response.errors == (refused, ErrorCode.NONE, refused)
    assert [offset.topic for offset in world.asked[0].offsets] == ["mine"]
