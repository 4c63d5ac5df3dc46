"""A coordinator whose requests keep failing in an unexpected way shows in the status."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest
from klamm.base.background import watch_failures
from klamm.broker.access.groups import ClientGroups
from klamm.node.process.failed_tasks import FailedTasks
from klamm.proto.errors import NotCoordinatorError


@pytest.mark.parametrize(
    ("error", "count", "names"),
    [
        (ImportError("_zstd"), 3, ["group-requests"]),
        (ImportError("_zstd"), 2, []),
        (NotCoordinatorError("moved"), 9, []),
    ],
)
async def test_only_repeated_unexpected_errors_are_reported(error, count, names):
    groups = ClientGroups.__new__(ClientGroups)
    groups._client = Mock(**{"group_error.return_value": 0})
    groups._groups = Mock(list_groups=AsyncMock(side_effect=error))
    failed = FailedTasks(lambda _: None)
    with watch_failures(asyncio.get_running_loop(), failed.note):
        for _ in range(count):
            with pytest.raises(type(error)):
                await groups.list_groups((), ())
    assert failed.names == names
