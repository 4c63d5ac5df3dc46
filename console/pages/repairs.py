"""Buttons for the last resorts that nodes suggest when they report a fault. Each of them can lose records."""

import asyncio
from contextlib import suppress
from typing import Final

from starlette.datastructures import FormData
from starlette.requests import Request
from starlette.routing import Route

from ...client.structs import Problem
from ...proto.identifiers import TopicPartition
from ..site import change, number_of, text_of, visit_of
from ..watch.watcher import IDLE_INTERVAL_S, INTERVAL_S, Watcher

_REPORT_S_MAX: Final = 4 * IDLE_INTERVAL_S
_COMMANDS: Final = {
    "give-up": "klamm partitions give-up-damaged",
    "elect": "klamm partitions elect-leaders",
    "trim": "klamm topics trim",
}


def repair_of(fault: Problem) -> str | None:
    """Returns the name of the repair that a fault needs, if any.

    Only the node knows whether a fault needs a person's decision, and its message then names the command.
    """
    return next((name for name, command in _COMMANDS.items() if command in fault.message), None)


async def _repair(request: Request, form: FormData) -> str:
    admin = visit_of(request).admin()
    partition = TopicPartition(request.path_params["topic"], number_of(form, "partition"))
    if text_of(form, "confirmation") != partition.topic:
        raise ValueError("to confirm this, type the name of the topic")
    faults = (await admin.describe_cluster()).problems.faults
    seen = (*partition, form.get("message"))
    fault = next((fault for fault in faults if (fault.topic, fault.partition, fault.message) == seen), None)
    repair = fault and repair_of(fault)
    if fault is None or repair is None or (repair == "trim" and fault.end_offset is None):
        raise ValueError(f"the problem of {partition} has changed in the meantime. Please look at it again")
    if repair == "give-up":
        ranges = ", ".join(f"{first} to {end - 1}" for first, end in await admin.give_up_damaged(partition))
        done = f"Gave up the offsets {ranges} of {partition}." if ranges else "No offsets had to be given up."
    elif repair == "elect":
        leader = number_of(form, "leader") if form.get("leader") else None
        if error := (await admin.elect_leaders([partition], unclean=True, leader=leader)).get(partition):
            raise error
        done = f"A leader of {partition} was elected."
    else:
        await admin.delete_records({partition: fault.end_offset or 0})
        done = f"{partition} now begins at offset {fault.end_offset}."
    if await _disappears(visit_of(request).workspace.watcher, fault):
        return done
    return f"{done} The nodes still report a fault. Load this page again in a moment."


async def _disappears(watcher: Watcher, fault: Problem) -> bool:
    """Waits until the pages no longer show a fault. Nodes report with their heartbeats, and the watcher asks later."""

    def is_shown() -> bool:
        shown = () if watcher.view is None else watcher.view.reported.faults
        place = (fault.topic, fault.partition, fault.kind)
        return any((other.topic, other.partition, other.kind) == place for other in shown)

    with suppress(TimeoutError):
        async with asyncio.timeout(_REPORT_S_MAX):
            while is_shown():  # noqa: ASYNC110 - the view is only replaced, without a signal
                await asyncio.sleep(INTERVAL_S)
    return not is_shown()


ROUTES = [Route("/topics/{topic}/repair", change(_repair), methods=["POST"])]
