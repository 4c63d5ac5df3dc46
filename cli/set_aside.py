"""`klamm set-aside ...`: lists, exports and drops the records that brokers have kept instead of deleting them."""

import sys
from datetime import datetime
from typing import Annotated, Final

import typer

from ..base.suggested_command import klamm_command
from ..base.units import size_text
from ..base.wording import count_of
from ..client.structs import SetAsideInfo
from ..operations.record_json import json_line
from ..operations.set_aside import ExportCounts, copy_to_topic, find_set_aside, name_of, set_aside_records
from .commands import command_group
from .completion import complete_topic
from .terminal.output import (
    BootstrapServers,
    Json,
    Yes,
    client_errors,
    cluster_at,
    confirm,
    connected_admin,
    fail,
    is_interactive,
    print_json,
    print_table,
    reachable_servers,
    say,
    suggesting,
)

commands = command_group()

_NAME_HELP: Final = "As `klamm set-aside list` shows it, such as 2:5f3a9c0172de."
_TIME_MS_MAX: Final = 200_000_000_000_000


@commands.command("list")
@client_errors()
def list_set_aside(
    topic: Annotated[
        str | None, typer.Argument(help="Show only records of this topic.", autocompletion=complete_topic)
    ] = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """List the records that the running brokers have set aside."""
    with connected_admin(bootstrap_servers) as admin:
        entries = [entry for entry in admin.list_set_aside() if topic in (None, entry.topic)]
    if as_json:
        print_json([{"name": name_of(entry), **entry._asdict()} for entry in entries])
    elif entries:
        _print(entries)
        command = klamm_command("set-aside export", name_of(entries[-1]))
        say(f"To see the records: {command}")
    else:
        print("No records are set aside.")


@commands.command("export")
@client_errors()
def export(
    name: Annotated[str, typer.Argument(help=_NAME_HELP)],
    to_topic: Annotated[
        str | None,
        typer.Option(
            "--to-topic",
            help="Append the records to this topic instead of printing them. Implies --committed.",
            autocompletion=complete_topic,
        ),
    ] = None,
    committed: Annotated[
        bool, typer.Option("--committed", help="Leave out the records of transactions that were not committed.")
    ] = False,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Print the records as JSON lines, or append them to a topic."""
    bootstrap_servers = reachable_servers(bootstrap_servers)
    with connected_admin(bootstrap_servers) as admin:
        entry = find_set_aside(admin.list_set_aside(), name)
        if to_topic is None:
            counts = ExportCounts()
            for record in set_aside_records(admin, entry, counts, read_committed=committed):
                sys.stdout.buffer.write(json_line(record))
            sys.stdout.buffer.flush()
        else:
            from ..client.arguments import FOR_ANY_RECORD
            from ..client.producer import Producer

            with (
                Producer(
                    bootstrap_servers=bootstrap_servers, client_id="klamm-set-aside", **FOR_ANY_RECORD
                ) as producer,
                suggesting([to_topic], admin.list_topics),
            ):
                counts = copy_to_topic(admin, producer, entry, to_topic)
            say(f"Appended {count_of(counts.records, 'record')} to {to_topic}.")
    if counts.uncommitted_records:
        left_out = count_of(counts.uncommitted_records, "record")
        say(f"Left out {left_out} of transactions that were aborted, or had not ended.", sys.stderr)
    if counts.damaged_bytes:
        fail(f"left out {count_of(counts.damaged_bytes, 'byte')} that are not an intact record batch, in {entry.path}")


@commands.command("drop")
@client_errors()
def drop(
    names: Annotated[list[str], typer.Argument(help=_NAME_HELP)],
    yes: Yes = False,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Delete records that were set aside. They may be the last copy."""
    with connected_admin(bootstrap_servers) as admin:
        entries = admin.list_set_aside()
        meant = list(dict.fromkeys(find_set_aside(entries, name) for name in names))
        if not yes:
            if not is_interactive():
                fail(f"this permanently deletes records on {cluster_at(bootstrap_servers)}; confirm with --yes")
            _print(meant)
        confirm("Delete these records permanently", bootstrap_servers, yes=yes)
        for entry in meant:
            admin.drop_set_aside(entry)
            what = f"{size_text(entry.size_bytes)} of {entry.topic}-{entry.partition}"
            say(f"Dropped {name_of(entry)} on {cluster_at(bootstrap_servers)}: {what}.")


def _print(entries: list[SetAsideInfo]) -> None:
    rows = [
        (
            name_of(entry),
            f"{entry.topic}-{entry.partition}",
            _offsets(entry),
            size_text(entry.size_bytes),
            datetime.fromtimestamp(min(entry.time_ms, _TIME_MS_MAX) / 1000).strftime("%Y-%m-%d %H:%M"),
            entry.reason,
        )
        for entry in entries
    ]
    print_table(("name", "partition", "offsets", "size", "since", "reason"), rows)


def _offsets(entry: SetAsideInfo) -> str:
    if entry.end_offset is None:
        return f"from {entry.first_offset}"
    return f"{entry.first_offset} to {entry.end_offset - 1}" if entry.end_offset > entry.first_offset else "none"
