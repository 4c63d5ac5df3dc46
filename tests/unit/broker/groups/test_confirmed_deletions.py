"""A request to delete offsets or a group reports them as gone only if no later coordinator can have them (rule 21)."""

from collections.abc import Awaitable, Callable
from dataclasses import replace

import pytest
from harness.coordinator import CoordinatorUnderTest, commit_request
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.proto.errors import ErrorCode
from klamm.proto.metadata_pb2 import CONFIG_RESOURCE_GROUP

type Delete = Callable[[CoordinatorUnderTest], Awaitable[ErrorCode]]


async def delete_offset(under_test: CoordinatorUnderTest) -> ErrorCode:
    return (await under_test.coordinator.delete_offsets("g", [("t", 0)])).error


async def delete_group(under_test: CoordinatorUnderTest) -> ErrorCode:
    return (await under_test.coordinator.delete_groups(["g"]))[0]


@pytest.mark.rules("21")
@pytest.mark.parametrize(
    ("delete", "gone"), [(delete_offset, ErrorCode.NONE), (delete_group, ErrorCode.GROUP_ID_NOT_FOUND)]
)
def test_a_repeated_deletion_waits_for_the_tombstones_of_the_first(delete: Delete, gone: ErrorCode) -> None:
    async def main(loop: VirtualLoop) -> None:
        async with CoordinatorUnderTest(loop, brokers=(1, 2)) as under_test:
            await under_test.coordinator.commit_offsets(commit_request("g", {("t", 0): 5, ("t", 1): 5}))
            under_test.log.auto = False
            assert await delete(under_test) is ErrorCode.COORDINATOR_NOT_AVAILABLE
            assert await delete(under_test) is ErrorCode.COORDINATOR_NOT_AVAILABLE
            under_test.log.replicate()
            assert await delete(under_test) is gone

    run_virtual(main)


@pytest.mark.rules("21")
def test_a_deposed_coordinator_does_not_report_an_offset_as_deleted() -> None:
    """Its successor may have taken a commit for the partition."""

    async def main(loop: VirtualLoop) -> None:
        async with CoordinatorUnderTest(loop, brokers=(1, 2)) as under_test:
            await under_test.coordinator.commit_offsets(commit_request("g", {("t", 1): 5}))
            under_test.log.elect(2)
            under_test.log.tell(2)
            assert await delete_offset(under_test) is ErrorCode.NOT_COORDINATOR

    run_virtual(main)


def test_deleting_a_group_deletes_settings_that_its_coordinator_has_not_heard_of_yet() -> None:
    async def main(loop: VirtualLoop) -> None:
        async with CoordinatorUnderTest(loop) as under_test:
            await under_test.coordinator.commit_offsets(commit_request("g", {("t", 0): 5}))
            settings = {"consumer.session.timeout.ms": "50000"}
            newer = replace(under_test.image, configs={(CONFIG_RESOURCE_GROUP, "g"): settings})
            under_test.on_command = lambda: under_test.coordinator.on_metadata(under_test.image, newer)
            assert await delete_group(under_test) is ErrorCode.NONE
            (cleared,) = under_test.commands[-1].incremental_alter_configs.resources
            assert (cleared.resource_name, cleared.replace, len(cleared.configs)) == ("g", True, 0)

    run_virtual(main)
