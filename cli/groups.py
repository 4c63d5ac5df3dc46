"""`klamm groups ...`: consumer groups, their lag and their committed offsets."""

import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from ..base.suggested_command import klamm_command
from ..base.units import parse_duration_ms, parse_iso_duration_ms
from ..base.wording import count_of
from ..client.sent_back import owner_of, progress_group_text
from ..client.structs import EARLIEST, LATEST, GroupDescription, MemberDescription
from ..operations import offset_reset
from ..operations.lag import PartitionLag, group_lags, total_lag
from ..operations.offset_reset import DEAD, SHARE, OffsetChange, OffsetReset
from ..operations.partitions import is_in_scope
from ..proto.errors import GroupIdNotFoundError, KafkaError
from .arguments import parse_scope, parse_state, parse_time
from .commands import command_group
from .completion import complete_group
from .terminal.output import (
    BootstrapServers,
    Json,
    Yes,
    check_deletion,
    client_errors,
    cluster_at,
    confirm,
    connected_admin,
    print_heading,
    print_json,
    print_table,
    say,
    suggesting,
    without_empty_columns,
)

if TYPE_CHECKING:
    from ..client.admin import Admin

commands = command_group()

_STATES: Final = (
    "Stable",
    "Empty",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    "NotReady",
    "Dead",
)
_READER: Final = ("member", "host", "client id")
"""Columns that are left out if the group has no members."""
_NAMES_SHOWN_MAX: Final = 10
_EmptyFor = Annotated[
    str | None,
    typer.Option(
        "--empty-for",
        metavar="DURATION",
        help="All groups that have had neither a member nor a commit for this long, such as 30d. Leaves out queues.",
    ),
]


@commands.command("list")
@client_errors()
def list_groups(
    state: Annotated[
        list[str] | None,
        typer.Option("--state", help="Show only groups in this state, such as Stable or Empty. Can be repeated."),
    ] = None,
    empty_for: _EmptyFor = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """List the groups with their states and their lag."""
    states = [parse_state(text, _STATES) for text in state or ()]
    empty_for_ms = _empty_for_ms(empty_for)
    with connected_admin(bootstrap_servers) as admin:
        groups = admin.list_consumer_groups(states, empty_for_ms=empty_for_ms)
        lags = _total_lags(admin, [group.group_id for group in groups if group.type != SHARE])
    if as_json:
        print_json([{**group._asdict(), "lag": lags.get(group.group_id)} for group in groups])
    elif groups:
        columns = ("group", "state", "type", "protocol type", "part of", "lag")
        rows = [
            (
                group.group_id,
                group.state,
                group.type,
                group.protocol_type or None,
                owner_of(group.group_id),
                lags.get(group.group_id),
            )
            for group in groups
        ]
        print_table(*without_empty_columns(columns, rows, ("part of",)))
    elif empty_for_ms:
        print("No group has been empty for that long.")
    else:
        print("There are no groups." if not states else f"There are no groups in state {' or '.join(states)}.")


def _total_lags(admin: Admin, names: list[str]) -> dict[str, int | None]:
    """Groups must also be listed while a broker is down, or for a user who may not describe them."""
    try:
        lags = group_lags(admin, list(admin.describe_consumer_groups(names).values()))
    except KafkaError as error:
        say(f"klamm: the lag is not known: {error}", sys.stderr)
        return {}
    return {name: total_lag(partitions) for name, partitions in lags.items()}


@commands.command("describe")
@client_errors()
def describe_groups(
    groups: Annotated[
        list[str] | None, typer.Argument(help="The groups to show. Default: all.", autocompletion=complete_group)
    ] = None,
    members: Annotated[bool, typer.Option("--members", help="Show the members and their partitions.")] = False,
    state: Annotated[bool, typer.Option("--state", help="Show the state, the coordinator and the assignor.")] = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show the committed offsets and the lag of groups."""
    if members and state:
        raise typer.BadParameter("--members and --state cannot be used together")
    with connected_admin(bootstrap_servers) as admin:
        names = groups or _names(admin)
        with suggesting(names, lambda: _names(admin)):
            described = list(admin.describe_consumer_groups(names).values())
            missing = [group.group_id for group in described if group.state == DEAD]
            if missing and groups:
                raise GroupIdNotFoundError(missing[0])
        with_lag = [] if members or state else [group for group in described if group.type != SHARE]
        lags = group_lags(admin, with_lag)
    if as_json:
        print_json([group_document(group, lags.get(group.group_id)) for group in described])
        return
    if not described:
        print("There are no groups.")
    for group in described:
        print_heading(f"group {group.group_id}", group.state, count_of(len(group.members), "member"))
        _explain_progress_groups([group.group_id])
        if state:
            row = (group.coordinator, group.type, group.protocol_type or None, group.protocol or None)
            print_table(("coordinator", "type", "protocol type", "assignor"), [row])
        elif members:
            print_members(group)
        elif group.type == SHARE:
            say(f"It is a share group. To see its jobs, run: {klamm_command('queues describe', group.group_id)}")
        else:
            _print_offsets(lags[group.group_id])


def reset_command(operation: Callable[..., list[OffsetChange]]) -> Any:
    """Returns the command that resets offsets with this operation. `klamm queues` has it, too."""

    @client_errors()
    def reset_offsets(
        group: Annotated[str, typer.Argument(help="The id of the group.", autocompletion=complete_group)],
        topic: Annotated[
            list[str] | None,
            typer.Option(
                "--topic",
                "-t",
                metavar="TOPIC[:P,...]",
                help="A topic, or some of its partitions (orders:0,2). Can be repeated.",
            ),
        ] = None,
        all_topics: Annotated[
            bool, typer.Option("--all-topics", help="All topics in which the group has an offset.")
        ] = False,
        to_earliest: Annotated[bool, typer.Option("--to-earliest", help="Reset to the oldest record.")] = False,
        to_latest: Annotated[
            bool, typer.Option("--to-latest", help="Reset to the end, so that only new records are read.")
        ] = False,
        to_current: Annotated[
            bool, typer.Option("--to-current", help="Keep the committed offset, but move it into the range of the log.")
        ] = False,
        to_offset: Annotated[
            int | None, typer.Option("--to-offset", min=0, metavar="N", help="Reset to this offset.")
        ] = None,
        shift_by: Annotated[
            int | None,
            typer.Option("--shift-by", metavar="N", help="Move forward by N records, or back if N is negative."),
        ] = None,
        by_duration: Annotated[
            str | None,
            typer.Option(
                "--by-duration", metavar="DURATION", help="Reset to this long ago: 1d2h, or P1DT2H (ISO 8601)."
            ),
        ] = None,
        to_datetime: Annotated[
            str | None,
            typer.Option(
                "--to-datetime",
                metavar="TIME",
                help="Reset to this time: 2026-01-31T12:00:00Z, or seconds or milliseconds since 1970.",
            ),
        ] = None,
        execute: Annotated[
            bool, typer.Option("--execute/--dry-run", help="Commit the new offsets. Default: only show them.")
        ] = False,
        bootstrap_servers: BootstrapServers = None,
        as_json: Json = False,
    ) -> None:
        """Change the committed offsets of a group.

        The group must have no members. Without --execute it only shows the new offsets.
        """
        wanted = {
            "to-earliest": to_earliest or None,
            "to-latest": to_latest or None,
            "to-current": to_current or None,
            "to-offset": to_offset,
            "shift-by": shift_by,
            "by-duration": by_duration,
            "to-datetime": to_datetime,
        }
        reset = parse_reset({name: value for name, value in wanted.items() if value is not None})
        if bool(topic) == all_topics:
            raise typer.BadParameter("use either --topic or --all-topics")
        scope = None if all_topics else parse_scope(topic or [])
        with connected_admin(bootstrap_servers) as admin, suggesting(scope or (), admin.list_topics):
            changes = operation(admin, group, scope, reset, execute=execute)
        if as_json:
            print_json({"group_id": group, "executed": execute, "offsets": [change._asdict() for change in changes]})
            return
        print_table(("topic", "partition", "old offset", "new offset"), changes, title=f"group {group}")
        if not execute:
            print("Nothing was changed. To commit these offsets, add --execute.")

    return reset_offsets


commands.command("reset-offsets")(reset_command(offset_reset.reset_offsets))


@commands.command("delete-offsets")
@client_errors()
def delete_offsets(
    group: Annotated[str, typer.Argument(help="The id of the group.", autocompletion=complete_group)],
    topic: Annotated[
        list[str],
        typer.Option(
            "--topic",
            "-t",
            metavar="TOPIC[:P,...]",
            help="A topic, or some of its partitions (orders:0,2). Can be repeated.",
        ),
    ],
    yes: Yes = False,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Delete the committed offsets of a group for topics.

    No member of the group may be subscribed to them.
    """
    scope = parse_scope(topic)
    with connected_admin(bootstrap_servers) as admin, suggesting([group], lambda: _names(admin)):
        chosen = [partition for partition in admin.list_consumer_group_offsets(group) if is_in_scope(partition, scope)]
        what = f"the offsets of group {group} for {count_of(len(chosen), 'partition')}"
        if chosen:
            _explain_progress_groups([group])
            confirm(f"Delete {what}", bootstrap_servers, yes=yes)
            admin.delete_consumer_group_offsets(group, chosen)
    say(f"Deleted {what} on {cluster_at(bootstrap_servers)}.")


@commands.command("delete")
@client_errors()
def delete_groups(
    groups: Annotated[
        list[str] | None, typer.Argument(help="The groups to delete.", autocompletion=complete_group)
    ] = None,
    empty_for: _EmptyFor = None,
    yes: Yes = False,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Delete empty groups with their offsets and settings."""
    if bool(groups) == (empty_for is not None):
        raise typer.BadParameter("name the groups to delete, or use --empty-for, but not both")
    if not groups:
        _delete_empty_groups(_empty_for_ms(empty_for), bootstrap_servers, yes=yes)
        return
    what = f"group{'s' if len(groups) > 1 else ''} {', '.join(groups)}"
    with connected_admin(bootstrap_servers) as admin, suggesting(groups, lambda: _names(admin)):
        check_deletion("group", groups, lambda: _names(admin))
        _explain_progress_groups(groups)
        confirm(f"Delete {what} with all offsets and settings", bootstrap_servers, yes=yes)
        admin.delete_consumer_groups(groups)
    say(f"Deleted {what} on {cluster_at(bootstrap_servers)}.")


def _explain_progress_groups(groups: list[str]) -> None:
    for text in filter(None, map(progress_group_text, groups)):
        say(text)


def _delete_empty_groups(empty_for_ms: int, bootstrap_servers: str | None, *, yes: bool) -> None:
    with connected_admin(bootstrap_servers) as admin:
        names = [group.group_id for group in admin.list_consumer_groups(complete=True, empty_for_ms=empty_for_ms)]
        if not names:
            say("No group has been empty for that long.")
            return
        shown = ", ".join(names[:_NAMES_SHOWN_MAX]) + (", ..." if len(names) > _NAMES_SHOWN_MAX else "")
        what = f"{count_of(len(names), 'group')} ({shown})"
        confirm(f"Delete {what} with all offsets and settings", bootstrap_servers, yes=yes)
        deleted = admin.delete_empty_consumer_groups(names, empty_for_ms)
    say(f"Deleted {count_of(len(deleted), 'group')} on {cluster_at(bootstrap_servers)}.")


def _empty_for_ms(text: str | None) -> int:
    """Reads --empty-for. The result is 0 only if the option is not given."""
    if text is None:
        return 0
    if text.strip().isdecimal():  # somebody who means 30 days must not get 30 ms
        raise typer.BadParameter(f"{text!r} needs a unit, as in 30d", param_hint="--empty-for")
    duration_ms = _duration_ms(text, "--empty-for")
    if not 0 < duration_ms < 2**63:
        raise typer.BadParameter(f"{text!r} must be a positive duration, such as 30d", param_hint="--empty-for")
    return duration_ms


def parse_reset(given: dict[str, Any]) -> OffsetReset:
    """Reads the option that says where to reset to.

    :raises typer.BadParameter: not exactly one is given
    """
    if len(given) != 1:
        raise typer.BadParameter(
            "use exactly one of --to-earliest, --to-latest, --to-current, --to-offset, --shift-by, --by-duration and "
            "--to-datetime"
        )
    [(name, value)] = given.items()
    match name:
        case "to-earliest":
            return OffsetReset(timestamp=EARLIEST)
        case "to-latest":
            return OffsetReset(timestamp=LATEST)
        case "to-offset":
            return OffsetReset(offset=value)
        case "shift-by":
            return OffsetReset(shift=value)
        case "by-duration":
            return OffsetReset(timestamp=max(0, int(time.time() * 1000) - _duration_ms(value, "--by-duration")))
        case "to-datetime":
            return OffsetReset(timestamp=parse_time(value, "--to-datetime"))
    return OffsetReset()


def _duration_ms(text: str, option: str) -> int:
    with suppress(ValueError):
        return parse_duration_ms(text)
    try:
        return parse_iso_duration_ms(text)
    except ValueError:
        raise typer.BadParameter(
            f"{text!r} must be a duration such as 90m or 7d, or in ISO 8601, such as PT1H30M",
            param_hint=option,
        ) from None


def print_members(group: GroupDescription) -> None:
    """Prints the members. Their protocol is shown only if the group mixes both, as it does during a migration."""
    columns = ("member", "instance", "protocol", "host", "client id", "partitions", "assignment")
    is_mixed = len({member.protocol for member in group.members}) > 1
    rows = [_member_row(member, member.protocol if is_mixed else None) for member in group.members]
    print_table(*without_empty_columns(columns, rows, ("instance", "protocol")))


def _member_row(member: MemberDescription, protocol: str | None) -> tuple[object, ...]:
    partitions: dict[str, list[str]] = {}
    for topic, number in member.assignment:
        partitions.setdefault(topic, []).append(str(number))
    assigned = ", ".join(f"{topic}:{','.join(numbers)}" for topic, numbers in partitions.items()) or None
    count = len(member.assignment)
    return (member.member_id, member.group_instance_id, protocol, member.host, member.client_id, count, assigned)


def _print_offsets(lags: list[PartitionLag]) -> None:
    columns = ("topic", "partition", "current offset", "log end offset", "lag", "deleted unread", *_READER)
    if lags:
        rows = [lag._replace(deleted=lag.deleted or None) for lag in lags]
        print_table(*without_empty_columns(columns, rows, ("deleted unread", *_READER)))
    else:
        print("It has no committed offsets and no active consumers.")


def _names(admin: Admin) -> list[str]:
    return [group.group_id for group in admin.list_consumer_groups()]


def group_document(group: GroupDescription, lags: list[PartitionLag] | None = None) -> dict[str, Any]:
    """Returns a group as JSON."""
    document: dict[str, Any] = group._asdict()
    document["members"] = [
        {**member._asdict(), "assignment": [partition._asdict() for partition in member.assignment]}
        for member in group.members
    ]
    if lags is not None:
        document["offsets"] = [lag._asdict() for lag in lags]
    return document
