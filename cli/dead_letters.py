"""`klamm queues dead-letters` and `klamm queues send-back`."""

import json
import sys
from collections import deque
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from ..base.escaping import listed
from ..base.units import timestamp_text
from ..base.wording import count_of
from ..operations.dead_letters import (
    DeadLetter,
    DeadLetters,
    LostJobError,
    OtherReadersError,
    SentBack,
    UnverifiedCopyError,
    other_readers_text,
    targets_text,
)
from ..operations.record_json import json_line
from .completion import complete_queue
from .terminal.output import (
    BootstrapServers,
    Json,
    client_errors,
    connected_admin,
    fail,
    print_json,
    print_table,
    reachable_servers,
    say,
    say_if_groups_are_hidden,
    without_empty_columns,
)

if TYPE_CHECKING:
    from ..client.admin import Admin

Queue = Annotated[str, typer.Argument(help="The id of the share group.", autocompletion=complete_queue)]
ServiceTopic = Annotated[
    str | None,
    typer.Option(
        "--topic", metavar="TOPIC", help="The dead-letter topic of a service. Pass its consumer group as the queue."
    ),
]

_TEXT_LENGTH_MAX: Final = 60
_LOST_SHOWN_MAX: Final = 10
_TRUST_ADVICE: Final = "If you trust all writers of the dead-letter topic, --trust-copies sends the copies unchecked."


@client_errors()
def show(
    queue: Queue,
    with_sent: Annotated[bool, typer.Option("--all", help="Also show those that were sent back.")] = False,
    last: Annotated[int, typer.Option("--last", "-n", min=1, metavar="N", help="Show at most the last N.")] = 100,
    topic: ServiceTopic = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show the jobs that a queue has dead-lettered, and why."""
    servers = reachable_servers(bootstrap_servers)
    count = 0
    kept: dict[int, deque[DeadLetter]] = {}  # by partition

    def keep(dead_letter: DeadLetter) -> None:
        nonlocal count
        count += 1
        kept.setdefault(dead_letter.record.partition, deque(maxlen=last)).append(dead_letter)

    with connected_admin(servers) as admin:
        all_dead_letters = _dead_letters_of(admin, servers, queue, topic)
        all_dead_letters.read(keep, with_sent=with_sent)
    newest = [dead_letter for of_partition in kept.values() for dead_letter in of_partition]
    dead_letters = sorted(newest, key=lambda dead_letter: dead_letter.record.timestamp)[-last:]
    if as_json:
        print_json([_document(dead_letter) for dead_letter in dead_letters])
    elif dead_letters:
        columns = ("time", "topic", "partition", "offset", "attempts", "reason", "key", "value", "sent back")
        print_table(*without_empty_columns(columns, [_row(dead_letter) for dead_letter in dead_letters], columns[-3:]))
    else:
        say(
            f"{all_dead_letters.topic} has no dead letters of {queue}{'' if with_sent else ' that were not sent back'}."
        )
    if count > len(dead_letters):
        say(f"These are the last {len(dead_letters)} of {count}. For more, use --last.", sys.stderr)


@client_errors()
def send_back(
    queue: Queue,
    limit: Annotated[int | None, typer.Option("--limit", min=1, metavar="N", help="Send only the first N.")] = None,
    trust_copies: Annotated[
        bool,
        typer.Option("--trust-copies", help="Send the dead letters' copies, even if the originals are gone or differ."),
    ] = False,
    again: Annotated[bool, typer.Option("--again", help="Also send those that were sent back before.")] = False,
    skip_lost: Annotated[bool, typer.Option("--skip-lost", help="Skip dead letters that cannot be sent back.")] = False,
    force: Annotated[bool, typer.Option("--force", help="Send them even if other groups read their topics.")] = False,
    execute: Annotated[bool, typer.Option("--execute/--dry-run", help="Send them. Default: only count them.")] = False,
    topic: ServiceTopic = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Write dead letters to their topics again, as new jobs.

    Each dead letter is first compared with its original record.
    The command refuses if other groups read these topics, because they would get the records again, too.
    The queue remembers which were sent back.
    """
    servers = reachable_servers(bootstrap_servers)
    with connected_admin(servers) as admin:
        dead_letters = _dead_letters_of(admin, servers, queue, topic)
        if not force:
            say_if_groups_are_hidden(admin)
        try:
            result = dead_letters.send_back(
                execute=execute, limit=limit, trust_copies=trust_copies, again=again, skip_lost=skip_lost, force=force
            )
        except OtherReadersError as error:
            fail(f"{error}. To send them anyway, add --force")
        except LostJobError as error:
            advice = f". {_TRUST_ADVICE}" if isinstance(error, UnverifiedCopyError) else ""
            fail(f"{error}. To skip it, add --skip-lost{advice}")
    if as_json:
        print_json(
            {
                "group_id": queue,
                "executed": execute,
                "jobs": result.jobs,
                "topics": dict(result.jobs_by_topic),
                **({"other_groups": list(result.other_readers)} if result.other_readers else {}),
                "lost": [str(error) for error in result.lost],
            }
        )
    else:
        _print_result(result, dead_letters.topic, execute=execute)


def queue_names(admin: Admin) -> list[str]:
    """Returns the ids of all share groups."""
    return [group.group_id for group in admin.list_share_groups()]


def _print_result(result: SentBack, dead_letter_topic: str, *, execute: bool) -> None:
    lost = [str(error) for error in result.lost]
    if lost:
        heading = "were passed over" if execute else "cannot be sent back, and need --skip-lost"
        more = [f"and {len(lost) - _LOST_SHOWN_MAX} more"] if lost[_LOST_SHOWN_MAX:] else []
        say(listed(f"These {heading}:", [*lost[:_LOST_SHOWN_MAX], *more]))
    if result.skipped_before:
        say(f"This leaves out {count_of(result.skipped_before, 'dead letter')} that an earlier run has skipped.")
    if (result.has_unverified_copies or result.skipped_before) and not execute:
        say(_TRUST_ADVICE)
    targets = targets_text(result.jobs_by_topic)
    if not result.jobs:
        say("There is nothing to send back.")
    elif execute:
        say(f"Sent back {targets}.")
    elif result.other_readers:
        say(f"This would send back {targets}.")
        say(f"{other_readers_text(result.other_readers, dead_letter_topic)}.")
        say("Nothing was changed. To send them anyway, add --execute and --force.")
    else:
        say(f"This would send back {targets}.")
        say("Nothing was changed. To send them, add --execute.")


def _dead_letters_of(admin: Admin, servers: str | None, queue: str, topic: str | None) -> DeadLetters:
    return DeadLetters(admin, {"bootstrap_servers": servers, "client_id": "klamm-cli"}, queue, service_topic=topic)


def _row(dead_letter: DeadLetter) -> tuple[object, ...]:
    record, origin, is_sent_back, is_skipped = dead_letter
    place = origin.topic, origin.partition, origin.offset
    reason = origin.reason or None
    key, value = _beginning(record.key), _beginning(record.value)
    time = timestamp_text(record.timestamp)
    sent_back = "yes" if is_sent_back else "no, skipped" if is_skipped else None
    return (time, *place, origin.delivery_count, reason, key, value, sent_back)


def _beginning(data: bytes | None) -> str | None:
    if data is None:
        return None
    text = data[: 4 * _TEXT_LENGTH_MAX + 4].decode(errors="backslashreplace")
    return text if len(text) <= _TEXT_LENGTH_MAX else f"{text[: _TEXT_LENGTH_MAX - 3]}..."


def _document(dead_letter: DeadLetter) -> dict[str, Any]:
    record = json.loads(json_line(dead_letter.record))
    state = {"is_sent_back": dead_letter.is_sent_back, "is_skipped": dead_letter.is_skipped}
    return {**dead_letter.origin._asdict(), **state, "record": record}
