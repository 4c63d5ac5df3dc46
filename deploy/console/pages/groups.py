"""Consumer groups: their lag and members, and how to set their offsets."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Set
from dataclasses import dataclass
from typing import Final

from starlette.datastructures import FormData
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ....client import AsyncAdmin, TopicPartition
from ....proto.errors import GroupIdNotFoundError
from ..site import OFFSETS_MS_MAX, change, hurried, render, rows_of, text_of, time_ms_of, visit_of

_EARLIEST: Final = -2
_LATEST: Final = -1


@dataclass(frozen=True, slots=True)
class Row:
    """One partition of a group. `new` is where its offset would go."""

    partition: TopicPartition
    committed: int | None
    end: int | None
    new: int | None = None

    @property
    def lag(self) -> int | None:
        return None if self.committed is None or self.end is None else max(0, self.end - self.committed)


async def listing(request: Request) -> Response:
    wanted = request.query_params.get("name", "")
    groups = await visit_of(request).admin().list_consumer_groups()
    return render(
        request,
        "groups.html",
        groups=rows_of(request, [each for each in groups if wanted.lower() in each.group_id.lower()]),
        wanted=wanted,
    )


@dataclass(frozen=True, slots=True)
class Wish:
    """Where to move the offsets of a group: "start", "end", "offset" or "time". Empty if they are not to be moved."""

    to: str = ""
    at: int = 0  # an offset, or milliseconds since 1970
    only: str = ""  # a partition such as orders-0; empty: all

    @classmethod
    def of(cls, given: Mapping[str, str]) -> Wish:
        """:raises ValueError: the number or the time is not valid"""
        to, at = given.get("to", ""), given.get("at", "").strip()
        if to not in ("", "start", "end", "offset", "time"):
            raise ValueError("choose start, end, offset or time")
        if to == "offset" and not at.isdecimal():
            raise ValueError("enter the offset, a whole number")
        return cls(to, int(at) if to == "offset" else time_ms_of(at) if to == "time" else 0, given.get("partition", ""))

    @property
    def asked(self) -> int | None:
        """What the brokers are asked for, beside the ends of the logs."""
        return {"start": _EARLIEST, "offset": _EARLIEST, "time": self.at}.get(self.to)

    def new_offset(self, partition: TopicPartition, found: int | None, end: int | None) -> int | None:
        """The new offset, within the log. None: it stays. `found` is the answer to `asked`."""
        if not self.to or end is None or self.only not in ("", f"{partition.topic}-{partition.partition}"):
            return None
        if self.to == "offset":
            return min(max(self.at, found or 0), end)
        return end if found is None else found


async def group_page(request: Request) -> Response:
    admin, group_id = visit_of(request).admin(), request.path_params["group"]
    try:
        group = (await admin.describe_consumer_groups([group_id]))[group_id]
    except GroupIdNotFoundError:
        group = None  # it may have offsets all the same
    wish, error = Wish(), ""
    try:
        wish = Wish.of(request.query_params)
    except ValueError as refused:
        error = str(refused)
    rows = await _rows(admin, group_id, await visit_of(request).desk.watcher.without_leader(), wish)
    if not rows and (group is None or group.state == "Dead"):
        raise HTTPException(404, f"There is no group {group_id}.")
    if wish.to and all(row.new is None for row in rows):
        error = f"There is no {wish.only or 'partition'} with an offset of this group and a leader."
    return render(
        request,
        "group.html",
        group=group,
        group_id=group_id,
        rows=rows_of(request, rows),
        lag=sum(row.lag or 0 for row in rows),
        to=request.query_params.get("to", ""),
        given=request.query_params,
        error=error,
        changes=[
            f"{row.partition.topic}:{row.partition.partition}:{row.new}"
            for row in rows
            if row.new is not None and row.new != row.committed
        ],
    )


async def _rows(admin: AsyncAdmin, group_id: str, without_leader: Set[tuple[str, int]], wish: Wish) -> list[Row]:
    committed = await admin.list_consumer_group_offsets(group_id)
    led = [each for each in committed if each not in without_leader]  # the others would be waited for
    ends, found = await asyncio.gather(
        admin.list_offsets(dict.fromkeys(led, _LATEST), within_ms=OFFSETS_MS_MAX),
        admin.list_offsets({} if wish.asked is None else dict.fromkeys(led, wish.asked), within_ms=OFFSETS_MS_MAX),
    )
    rows = []
    for partition, entry in sorted(committed.items()):
        end, other = (None if (each := some.get(partition)) is None else each.offset for some in (ends, found))
        rows.append(Row(partition, entry.offset, end, wish.new_offset(partition, other, end)))
    return rows


async def _reset(request: Request, form: FormData) -> str:
    """Takes exactly the offsets that the page has shown before."""
    offsets = {}
    for line in text_of(form, "changes").splitlines():
        topic, partition, offset = line.rsplit(":", 2)
        offsets[TopicPartition(topic, int(partition))] = int(offset)
    group_id = request.path_params["group"]
    await visit_of(request).admin().alter_consumer_group_offsets(group_id, offsets)
    return f"The group {group_id} goes on from the new offsets in {len(offsets)} partitions."


async def _delete(request: Request, form: FormData) -> str:
    group_id = request.path_params["group"]
    if text_of(form, "confirmation") != group_id:
        raise ValueError("to delete the group with its offsets, type its name")
    await visit_of(request).admin().delete_consumer_groups([group_id])
    return f"The group {group_id} was deleted."


_GROUP = "/groups/{group:path}"  # a name may have slashes
ROUTES = [
    Route("/groups", hurried(listing)),
    Route(_GROUP, hurried(group_page)),
    Route(f"{_GROUP}/offsets", change(_reset), methods=["POST"]),
    Route(f"{_GROUP}/delete", change(_delete), methods=["POST"]),
]
