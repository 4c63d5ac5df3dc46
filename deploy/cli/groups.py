"""Implements `klamm groups ...`."""

from __future__ import annotations

import re
import time
from typing import Any, Final

import typer

from ...client.admin import Admin
from ...client.consume.positions import EARLIEST, LATEST
from ...client.operations import offset_reset
from ...client.operations.lag import PartitionLag, group_lag
from ...client.operations.offset_reset import DEAD, OffsetReset
from ...client.operations.partitions import Scope, is_in_scope
from ...client.structs import GroupDescription, MemberDescription
from ...proto.errors import GroupIdNotFoundError
from ..terminal.output import connected_admin, print_json, print_table, say, suggesting, without_empty_columns
from .consume import parse_time

_DURATION: Final = re.compile(
    r"P(?:(\d+)W)?(?:(\d+)D)?(?:T(?:(\d+)H)?(?:(\d+)M)?(?:(\d+(?:\.\d+)?)S)?)?", re.IGNORECASE
)
_DURATION_UNITS_S: Final = (7 * 86_400, 86_400, 3600, 60, 1)
_STATES: Final = ("Stable", "Empty", "PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling", "Dead")
_READER: Final = ("member", "host", "client id")
"""Columns that are left out if the group has no members."""


def parse_reset(given: dict[str, Any]) -> OffsetReset:
    """Reads the option that says where to reset to. :raises typer.BadParameter: not exactly one is given"""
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
            return OffsetReset(timestamp=max(0, int(time.time() * 1000) - _duration_ms(value)))
        case "to-datetime":
            return OffsetReset(timestamp=parse_time(value, "--to-datetime"))
    return OffsetReset()


def _duration_ms(text: str) -> int:
    found = _DURATION.fullmatch(text)
    if found is None or not any(found.groups()):
        raise typer.BadParameter(
            f"{text!r} must be an ISO 8601 duration such as PT1H30M or P7D", param_hint="--by-duration"
        )
    parts = zip(found.groups(), _DURATION_UNITS_S, strict=True)
    return int(sum(float(part) * unit for part, unit in parts if part) * 1000)


def parse_scope(texts: list[str], hint: str = "--topic") -> Scope:
    """Reads "TOPIC" and "TOPIC:0,2" texts. :raises typer.BadParameter: one has another form"""
    scope: dict[str, frozenset[int]] = {}
    for text in texts:
        topic, separator, numbers = text.partition(":")
        listed = numbers.split(",") if separator else []
        if not topic or not all(number.isascii() and number.isdigit() for number in listed):
            raise typer.BadParameter(f"{text!r} must have the form TOPIC or TOPIC:0,2", param_hint=hint)
        partitions = frozenset(map(int, listed))
        known = scope.get(topic)
        scope[topic] = partitions if known is None else known | partitions if known and partitions else frozenset()
    return scope


def parse_state(text: str) -> str:
    """Returns Kafka's name for the state of a group. :raises typer.BadParameter: there is no such state"""
    known = {state.lower(): state for state in _STATES}
    if text.lower() not in known:
        raise typer.BadParameter(f"{text!r} must be one of {', '.join(_STATES)}", param_hint="--state")
    return known[text.lower()]


def list_all(bootstrap_servers: str | None, states: list[str], as_json: bool) -> None:
    """Prints all groups."""
    with connected_admin(bootstrap_servers) as admin:
        groups = admin.list_consumer_groups(states)
    if as_json:
        print_json([group._asdict() for group in groups])
    elif groups:
        rows = [(group.group_id, group.state, group.type, group.protocol_type or None) for group in groups]
        print_table(("group", "state", "type", "protocol type"), rows)
    else:
        print("There are no groups." if not states else f"There are no groups in state {' or '.join(states)}.")


def describe(bootstrap_servers: str | None, group_ids: list[str] | None, view: str, as_json: bool) -> None:
    """Prints details of groups. `view` is "offsets" (with the lag), "members" or "state"."""
    with connected_admin(bootstrap_servers) as admin:
        names = _names(admin) if group_ids is None else group_ids
        with suggesting(names, lambda: _names(admin)):
            groups = list(admin.describe_consumer_groups(names).values())
            missing = [group.group_id for group in groups if group.state == DEAD]
            if missing and group_ids is not None:
                raise GroupIdNotFoundError(missing[0])
        states = {group.group_id: group_lag(admin, group) for group in groups} if view == "offsets" else {}
    if as_json:
        print_json([_document(group, states.get(group.group_id)) for group in groups])
        return
    if not groups:
        print("There are no groups.")
    for group in groups:
        members = f"{len(group.members)} member{'' if len(group.members) == 1 else 's'}"
        print(f"group {group.group_id}   {group.state}   {members}")
        if view == "state":
            row = (group.coordinator, group.type, group.protocol_type or None, group.protocol or None)
            print_table(("coordinator", "type", "protocol type", "assignor"), [row])
        elif view == "members":
            _print_members(group)
        else:
            _print_offsets(states[group.group_id])


def _print_members(group: GroupDescription) -> None:
    """Names the protocol of each member only if there are members of both, as while a group changes its protocol."""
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


def _print_offsets(states: list[PartitionLag]) -> None:
    columns = ("topic", "partition", "current offset", "log end offset", "lag", *_READER)
    if states:
        print_table(*without_empty_columns(columns, states, _READER))
    else:
        print("It has committed nothing, and nobody reads.")


def reset_offsets(
    bootstrap_servers: str | None, group: str, scope: Scope | None, reset: OffsetReset, execute: bool, as_json: bool
) -> None:
    """Computes new offsets, and commits them if `execute` is set."""
    with connected_admin(bootstrap_servers) as admin, suggesting(scope or (), admin.list_topics):
        changes = offset_reset.reset_offsets(admin, group, scope, reset, execute=execute)
    if as_json:
        print_json({"group_id": group, "executed": execute, "offsets": [change._asdict() for change in changes]})
        return
    print_table(("topic", "partition", "old offset", "new offset"), changes, title=f"group {group}")
    if not execute:
        print("Nothing was changed. To commit these offsets, add --execute.")


def delete_offsets(bootstrap_servers: str | None, group_id: str, scope: Scope) -> None:
    """Deletes the committed offsets of a group for these partitions."""
    with connected_admin(bootstrap_servers) as admin, suggesting([group_id], lambda: _names(admin)):
        committed = admin.list_consumer_group_offsets(group_id)
        chosen = [partition for partition in committed if is_in_scope(partition, scope)]
        if chosen:
            admin.delete_consumer_group_offsets(group_id, chosen)
    say(f"Deleted the offsets of group {group_id} for {len(chosen)} partition{'' if len(chosen) == 1 else 's'}.")


def delete(bootstrap_servers: str | None, groups: list[str]) -> None:
    """Deletes groups and their committed offsets."""
    with connected_admin(bootstrap_servers) as admin, suggesting(groups, lambda: _names(admin)):
        admin.delete_consumer_groups(groups)
    say(f"Deleted group{'s' if len(groups) > 1 else ''} {', '.join(groups)}.")


def _names(admin: Admin) -> list[str]:
    return [group.group_id for group in admin.list_consumer_groups()]


def _document(group: GroupDescription, states: list[PartitionLag] | None) -> dict[str, Any]:
    document: dict[str, Any] = group._asdict()
    document["members"] = [
        {**member._asdict(), "assignment": [partition._asdict() for partition in member.assignment]}
        for member in group.members
    ]
    if states is not None:
        document["offsets"] = [state._asdict() for state in states]
    return document
