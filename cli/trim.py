"""`klamm topics trim`, which deletes the oldest records of a topic."""

import re
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated

import typer

from ..base.wording import count_of
from ..client.record_range import END, Position
from ..operations.trim import Trim, check_trimmable, groups_stopped_by, plan_trim, trim
from ..proto.errors import KafkaError
from .arguments import Topic, now_ms, parse_time
from .terminal.output import (
    BootstrapServers,
    Json,
    Yes,
    client_errors,
    cluster_at,
    confirm,
    connected_admin,
    print_json,
    print_table,
    say,
    say_if_groups_are_hidden,
    suggesting,
)

if TYPE_CHECKING:
    from ..client.admin import Admin


@client_errors()
def trim_topic(
    topic: Topic,
    offset: Annotated[
        str | None,
        typer.Option("--offset", "-o", metavar="OFFSET", help="Delete the records before this offset, or all: end."),
    ] = None,
    timestamp: Annotated[
        str | None,
        typer.Option(
            "--timestamp",
            "-t",
            metavar="TIME",
            help="Delete up to the first record that is at least this new: -7d (seven days ago), 2026-01-31T12:00:00Z, "
            "or seconds or milliseconds since 1970.",
        ),
    ] = None,
    partition: Annotated[
        list[int] | None,
        typer.Option("--partition", "-p", min=0, help="Trim this partition. Can be repeated. Default: all."),
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would be deleted.")] = False,
    yes: Yes = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Delete the oldest records of a topic.

    The topic, its settings and the offsets of the other records stay. This cannot be undone. A topic whose
    cleanup.policy is only compact cannot be trimmed. The command names the consumer groups that have not read the
    records yet.
    """
    before = _position(offset, timestamp)
    with connected_admin(bootstrap_servers) as admin, suggesting([topic], admin.list_topics):
        plan = plan_trim(admin, topic, set(partition or ()), before)
        count = sum(trim.offset_count for trim in plan)
        if count:
            check_trimmable(admin, topic)
        what = f"the records at {count_of(count, 'offset')} of topic {topic}"
        if not as_json:
            rows = [(*trim[1:-1], trim.offset_count) for trim in plan]
            print_table(("partition", "old start", "new start", "end", "offsets to delete"), rows)
        groups = _warn_of_stopped_groups(admin, plan)
        if count and not dry_run:
            confirm(f"Delete {what}", bootstrap_servers, yes=yes)
            trim(admin, plan)
    if as_json:
        print_json({"executed": not dry_run, "partitions": [trim._asdict() for trim in plan], "stopped_groups": groups})
    elif count:
        say(f"{'Would delete' if dry_run else 'Deleted'} {what} on {cluster_at(bootstrap_servers)}.")
    else:
        say(f"There is nothing to delete in topic {topic} on {cluster_at(bootstrap_servers)}.")


def _warn_of_stopped_groups(admin: Admin, plan: Sequence[Trim]) -> list[str] | None:
    """Names the groups that would lose records, and returns them. Returns None if they cannot be found out."""
    try:
        groups = groups_stopped_by(admin, plan)
    except KafkaError as error:  # a trim may be what frees the coordinator's disk
        say(f"Cannot tell which groups have not read these records: {error}", sys.stderr)
        return None
    say_if_groups_are_hidden(admin)
    if groups:
        say(
            f"This stops {count_of(len(groups), 'group')} with unread records: {', '.join(groups)}. The SDK's "
            "consumers raise an error until you reset the offsets, unless they set auto_offset_reset.",
            sys.stderr,
        )
    return groups


def _position(offset: str | None, timestamp: str | None) -> Position:
    """Returns the position at which the topic should start.

    :raises typer.BadParameter: the options name no single place, or one in the future
    """
    if (offset is None) == (timestamp is None):
        raise typer.BadParameter("say where the topic should start: use either --offset or --timestamp")
    if offset is None or offset.startswith("@"):  # the latter as in rpk
        time_ms = parse_time(str(timestamp) if offset is None else offset[1:])
        if time_ms > now_ms():
            raise typer.BadParameter("the time is in the future; to delete all records, use --offset end")
        return Position(time_ms)
    if offset in ("end", "latest"):
        return END
    if not re.fullmatch("[0-9]{1,18}", offset):
        raise typer.BadParameter(f"{offset!r} must be an offset or end", param_hint="--offset")
    return Position(offset=int(offset))
