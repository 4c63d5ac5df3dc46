"""The list of topics does not ask thousands of groups again for each sort or filter."""

from unittest.mock import AsyncMock

import pytest
from klamm.client.structs import GroupListing
from klamm.console.topic_usage import recent_readers_of


@pytest.mark.parametrize(("group_count", "is_kept"), [(3, False), (2000, True)])
async def test_the_readers_of_many_groups_are_kept_for_a_while_and_for_one_client(group_count, is_kept):
    def client():
        admin = AsyncMock()
        admin.list_consumer_groups.return_value = [
            GroupListing(str(number), "consumer", "Empty", "classic") for number in range(group_count)
        ]
        admin.list_offsets_of_groups.side_effect = lambda names: {name: {} for name in names}
        return admin

    admin = client()
    first = await recent_readers_of(admin)
    assert (await recent_readers_of(admin) is first) == is_kept
    assert await recent_readers_of(client()) is not first
    first.asked_s -= 60
    assert await recent_readers_of(admin) is not first
