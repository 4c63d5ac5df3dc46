"""The page after a repair does not offer it again."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

from klamm.client.structs import Problem, ProblemList
from klamm.console.pages import repairs
from starlette.datastructures import FormData

DAMAGED = Problem("unrepairable", "Accept the loss with `klamm partitions give-up-damaged orders 0`.", "orders", 0)


async def test_a_repair_answers_only_when_the_pages_no_longer_show_its_fault():
    view = SimpleNamespace(reported=ProblemList((DAMAGED,)))

    async def give_up(_):
        asyncio.get_running_loop().call_soon(setattr, view, "reported", ProblemList())  # the watcher's next look
        return [(3, 7)]

    admin = AsyncMock(give_up_damaged=give_up)
    admin.describe_cluster.return_value = SimpleNamespace(problems=view.reported)
    visit = SimpleNamespace(admin=lambda: admin, workspace=SimpleNamespace(watcher=SimpleNamespace(view=view)))
    request = SimpleNamespace(state=SimpleNamespace(visit=visit), path_params={"topic": "orders"})
    said = await repairs._repair(request, FormData(partition="0", message=DAMAGED.message, confirmation="orders"))
    assert (said, view.reported.faults) == ("Gave up the offsets 3 to 6 of orders-0.", ())
