"""Consumer groups: their lag, members and dead letters, and how to set their offsets."""

from collections.abc import Iterable, Mapping
from urllib.parse import quote

from starlette.datastructures import FormData
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from ...base.background import run_together
from ...base.wording import count_of
from ...client import AsyncAdmin, TopicPartition
from ...client.sent_back import owner_of, progress_group_text
from ...client.structs import EARLIEST, LATEST, GroupDescription, GroupListing, MemberDescription
from ...operations.dead_letters import origin_of
from ...operations.lag import LOG_RANGE, GroupProgress, PartitionLag, partition_lags
from ...operations.offset_reset import DEAD, SHARE, WITHOUT_MEMBERS, OffsetReset
from ...operations.offsets import OffsetsByTime, offsets_by_time_within
from ...proto.errors import GroupIdNotFoundError, NonEmptyGroupError
from ..lists import Column, Table, numeric, searched
from ..site import (
    OFFSETS_MS_MAX,
    change,
    failing_fast,
    in_steps,
    render,
    root_of,
    text_of,
    time_ms_of,
    visit_of,
)
from ..watch.group_lags import lags_of
from .dead_letters import newest_dead_letters


async def listing(request: Request) -> Response:
    admin = visit_of(request).admin()
    listed, topics = await run_together(admin.list_consumer_groups(), admin.describe_topics())
    records: dict[str, float] = {}
    columns: list[Column[GroupListing]] = [
        searched("Group", lambda group: group.group_id),
        Column("State", lambda group: group.state),
        Column("Protocol", lambda group: group.type),
        numeric("Lag", lambda group: records.get(group.group_id)),
    ]
    groups = Table(request, listed, columns)
    readers = [group for group in groups.needing("Lag") if not owner_of(group.group_id)]
    lags, _ = await lags_of(admin, readers, {topic.name: topic for topic in topics})
    records |= {name: lag.records for name, lag in lags.items()}
    return render(
        request,
        "groups.html",
        groups=groups,
        stable=sum(group.state == "Stable" for group in listed),
        empty=sum(group.state in WITHOUT_MEMBERS for group in listed),
        lags=records,
        owner_of=owner_of,
    )


def members_table(request: Request, members: Iterable[MemberDescription]) -> Table[MemberDescription]:
    """Returns the members of a group or a queue."""
    columns: list[Column[MemberDescription]] = [
        searched("Client", lambda member: member.group_instance_id or member.client_id),
        searched("Address", lambda member: member.host),
        Column("Partitions", lambda member: " ".join(map(str, member.assignment))),
    ]
    return Table(request, members, columns, "members-")


def _offsets_table(
    request: Request, lags: Iterable[PartitionLag], changed: Mapping[TopicPartition, int] | None
) -> Table[PartitionLag]:
    columns: list[Column[PartitionLag]] = [
        searched("Partition", lambda lag: str(lag.topic_partition)),
        numeric("Committed", lambda lag: lag.current_offset),
        numeric("End", lambda lag: lag.log_end_offset),
        numeric("Lag", lambda lag: lag.lag),
    ]
    if changed is not None:
        columns.append(numeric("New", lambda lag: changed.get(lag.topic_partition)))
    return Table(request, lags, columns)


def parse_reset(query: Mapping[str, str]) -> OffsetReset | None:
    """Reads the form "Reset offsets". None if it was not sent.

    :raises ValueError: a field is not valid
    """
    at = query.get("at", "").strip()
    match query.get("to", ""):
        case "":
            return None
        case "start" | "end" if at:
            raise ValueError(f"to go to {at!r}, choose “the time” or “the offset”. Otherwise, leave that field empty")
        case "start":
            return OffsetReset(timestamp=EARLIEST)
        case "end":
            return OffsetReset(timestamp=LATEST)
        case "time":
            return OffsetReset(timestamp=time_ms_of(at))
        case "offset" if at.isdecimal():
            return OffsetReset(offset=int(at))
        case "offset":
            raise ValueError("enter the offset, a whole number")
    raise ValueError("choose start, end, offset or time")


def is_chosen(query: Mapping[str, str], partition: TopicPartition) -> bool:
    """Returns True if the form "Reset offsets" means this partition. An empty field means all."""
    number = query.get("partition", "").strip()
    return query.get("topic", "") in ("", partition.topic) and number in ("", str(partition.partition))


def new_offsets(
    reset: OffsetReset, lags: Iterable[PartitionLag], offsets: Mapping[TopicPartition, OffsetsByTime]
) -> dict[TopicPartition, int]:
    """Returns the new offsets, as far as they are known."""
    targets = {
        lag.topic_partition: reset.new_offset(lag.topic_partition, lag.current_offset, offsets[lag.topic_partition])
        for lag in lags
        if lag.topic_partition in offsets
    }
    return {partition: offset for partition, offset in targets.items() if offset is not None}


async def _described(admin: AsyncAdmin, group_id: str) -> GroupDescription | None:
    try:
        return (await admin.describe_consumer_groups([group_id]))[group_id]
    except GroupIdNotFoundError:
        return None  # it may have offsets all the same


def _is_missing(group: GroupDescription | None, committed: Mapping[TopicPartition, object]) -> bool:
    return not committed and (group is None or group.state == DEAD)


async def group_page(request: Request) -> Response:
    admin = visit_of(request).admin()
    group_id = request.path_params["group"]
    group = await _described(admin, group_id)
    if group is not None and group.type == SHARE:
        return RedirectResponse(f"{root_of(request)}/queues/{quote(group_id, safe='')}", 303)
    reset = None
    error = ""
    try:
        reset = parse_reset(request.query_params)
    except ValueError as refused:
        error = str(refused)
    without_leader = await visit_of(request).workspace.watcher.without_leader()
    committed = await admin.list_consumer_group_offsets(group_id)
    if _is_missing(group, committed):
        raise HTTPException(404, f"There is no group {group_id}.")
    topics = {topic.name: topic for topic in await admin.describe_topics()}
    progress = GroupProgress(committed, () if group is None else group.members)
    partitions = progress.partitions(topics)
    led = [partition for partition in partitions if partition.topic in topics and partition not in without_leader]
    offsets = await offsets_by_time_within(admin, led, LOG_RANGE if reset is None else reset.timestamps, OFFSETS_MS_MAX)
    lags = partition_lags(progress, partitions, offsets)
    chosen = [lag for lag in lags if is_chosen(request.query_params, lag.topic_partition)]
    new = {} if reset is None else new_offsets(reset, chosen, offsets)
    if reset is not None and not new:
        error = f"There is no {'partition with a leader' if chosen else 'such partition'} in the topics of this group."
    left_out = [str(lag.topic_partition) for lag in chosen if lag.topic_partition not in new]
    old = {lag.topic_partition: lag.current_offset for lag in lags}
    changed = {partition: offset for partition, offset in new.items() if offset != old[partition]}
    # The cluster does not know a service's dead-letter topic, so the default is the name that the guide advises.
    usual_topics = {f"{topic}.dead" for topic in progress.topics} & topics.keys()
    dead_letter_topics = sorted({*usual_topics, request.query_params.get("dead_letters", "").strip()} - {""})
    return render(
        request,
        "group.html",
        purpose=progress_group_text(group_id),
        group=group,
        group_id=group_id,
        rows=_offsets_table(request, lags, changed if new else None),
        member_list=members_table(request, progress.members),
        lag=sum(partition.lag or 0 for partition in lags),
        unknown_lags=sum(partition.lag is None for partition in lags),
        deleted=sum(partition.deleted or 0 for partition in lags),
        left_out=left_out,
        topics=sorted(progress.topics),
        is_preview=bool(new),
        to=request.query_params.get("to", ""),
        given=request.query_params,
        error=error,
        changed=changed,
        changes=[f"{topic}:{number}:{offset}" for (topic, number), offset in changed.items()],
        dead_letters=await newest_dead_letters(request, group_id, dead_letter_topics),
        origin_of=origin_of,
    )


async def _reset(request: Request, form: FormData) -> str:
    """Commits exactly the offsets that the page showed in its preview."""
    offsets = {}
    for line in text_of(form, "changes").splitlines():
        topic, partition, offset = line.rsplit(":", 2)
        offsets[TopicPartition(topic, int(partition))] = int(offset)
    group_id = request.path_params["group"]
    admin = visit_of(request).admin()
    if _is_missing(await _described(admin, group_id), await admin.list_consumer_group_offsets(group_id)):
        raise ValueError(f"the group {group_id} was deleted in the meantime")  # a commit would create it again
    with in_steps(len({partition.topic for partition in offsets}) > 1, unless=(NonEmptyGroupError,)):
        await admin.alter_consumer_group_offsets(group_id, offsets)
    return f"The group {group_id} continues from the new offsets in {count_of(len(offsets), 'partition')}."


async def _delete(request: Request, form: FormData) -> str:
    group_id = request.path_params["group"]
    if text_of(form, "confirmation") != group_id:
        raise ValueError("to delete the group with its offsets, type its name")
    await visit_of(request).admin().delete_consumer_groups([group_id])
    return f"The group {group_id} was deleted."


_GROUP = "/groups/{group:path}"  # a name may have slashes
ROUTES = [
    Route("/groups", failing_fast(listing)),
    Route(_GROUP, failing_fast(group_page)),
    Route(f"{_GROUP}/offsets", change(_reset), methods=["POST"]),
    Route(f"{_GROUP}/delete", change(_delete), methods=["POST"]),
]
