"""`klamm queues ...`: share groups as queues of jobs. Their dead letters are in `dead_letters.py`."""

import logging
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Annotated, Any, Final, NamedTuple

import typer

from ..base.suggested_command import klamm_command
from ..base.units import parse_duration_ms, shown_value
from ..base.wording import count_of
from ..client.queue_settings import START
from ..client.structs import GroupDescription
from ..operations import offset_reset, queues
from ..operations.queues import attempts_text, backlog_of
from ..proto.delays import INBOX_SUFFIX, LADDER_SUFFIX
from ..proto.errors import TopicAuthorizationFailedError
from ..proto.identifiers import TopicPartition
from ..proto.problems import retention_warnings
from . import dead_letters
from .commands import command_group
from .completion import complete_queue, complete_topic
from .dead_letters import Queue, queue_names
from .groups import group_document, print_members, reset_command
from .terminal.output import (
    BootstrapServers,
    Json,
    Yes,
    client_errors,
    cluster_at,
    confirm,
    connected_admin,
    fail,
    parse_pairs,
    print_heading,
    print_json,
    print_table,
    say,
    suggesting,
    without_empty_columns,
)

if TYPE_CHECKING:
    from ..client.admin import Admin
    from ..client.admin.share_structs import ShareOffsets

commands = command_group()

_COUNTS: Final = ("lag", "waiting", "in work", "paused", "archiving")


class _OtherJobs(NamedTuple):
    """The jobs that are not part of the lag. None means that the number is not known."""

    scheduled: int | None
    dead_letters: int | None


@commands.command("list")
@client_errors()
def list_queues(bootstrap_servers: BootstrapServers = None, as_json: Json = False) -> None:
    """List the queues, and how many jobs they have."""
    with connected_admin(bootstrap_servers) as admin:
        summaries = [
            (g.group_id, len(g.members), backlog_of(at.values()), n) for g, at, n in _look(admin, queue_names(admin))
        ]
    if as_json:
        print_json(
            [{"group_id": g, "members": m, **backlog._asdict(), **n._asdict()} for g, m, backlog, n in summaries]
        )
        return
    if not summaries:
        say("There are no queues. To create one, run: klamm queues setup NAME")
        return
    columns = ("queue", "members", *_COUNTS, "scheduled", "dead letters")
    print_table(columns, [(g, m, *backlog[:5], *n) for g, m, backlog, n in summaries])
    for name, _, backlog, _ in summaries:
        _print_problems(name, backlog)


@commands.command("describe")
@client_errors()
def describe_queues(
    names: Annotated[
        list[str] | None,
        typer.Argument(metavar="[QUEUES]...", help="The queues to show. Default: all.", autocompletion=complete_queue),
    ] = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show the jobs in each partition, and the members."""
    with connected_admin(bootstrap_servers) as admin, suggesting(names or (), lambda: _all_groups(admin)):
        queues = list(_look(admin, names or queue_names(admin)))
    if as_json:
        print_json([{**_document(group, offsets), **others._asdict()} for group, offsets, others in queues])
        return
    if not queues:
        print("There are no queues.")
    for group, offsets, (scheduled, dead) in queues:
        members = count_of(len(group.members), "member")
        later = "?" if scheduled is None else scheduled
        dead_text = "? dead letters" if dead is None else count_of(dead, "dead letter")
        print_heading(f"queue {group.group_id}", group.state, members, f"{later} scheduled", dead_text)
        _print_partitions(offsets)
        if group.members:
            print_members(group)
        _print_problems(group.group_id, backlog_of(offsets.values()))


def _look(
    admin: Admin, names: list[str]
) -> Iterator[tuple[GroupDescription, dict[TopicPartition, ShareOffsets], _OtherJobs]]:
    """Yields each queue with its progress."""
    for group in admin.describe_share_groups(names).values():
        offsets = dict(sorted(admin.list_share_group_offsets(group.group_id).items()))
        scheduled = admin.count_scheduled({partition.topic for partition in offsets})
        yield group, offsets, _OtherJobs(scheduled, admin.count_dead_letters(group.group_id))


def _duration(name: str, text: str) -> Any:
    return typer.Option(name, metavar="DURATION", help=text)


@commands.command("setup")
@client_errors()
def set_up(
    queue: Queue,
    topics: Annotated[
        list[str] | None,
        typer.Option("--topic", "-t", help="A topic with its jobs. Can be repeated.", autocompletion=complete_topic),
    ] = None,
    partitions: Annotated[int | None, typer.Option("--partitions", help="For topics that are created.")] = None,
    start: Annotated[
        str | None, typer.Option("--start", help="Where to begin in a new topic: earliest or latest.")
    ] = None,
    attempts: Annotated[int | None, typer.Option("--attempts", help="The most attempts that a job gets.")] = None,
    lock: Annotated[str | None, _duration("--lock", "How long a worker may hold a job without renewing it.")] = None,
    backoff: Annotated[str | None, _duration("--backoff", "The pause after the first attempt. It doubles.")] = None,
    max_backoff: Annotated[str | None, _duration("--max-backoff", "The longest pause.")] = None,
    dead_letter_topic: Annotated[
        str | None,
        typer.Option("--dead-letter-topic", metavar="TOPIC", help='The topic for dead letters; "" for none.'),
    ] = None,
    delays: Annotated[bool, typer.Option(help="Create the two topics in which delayed jobs wait.")] = True,
    config: Annotated[
        list[str] | None,
        typer.Option("--config", "-c", metavar="KEY=VALUE", help="Any other setting of the group. Can be repeated."),
    ] = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Set up a queue, or change its settings.

    Missing topics are created. By default a new queue reads the topic of its own name from the earliest record, tries
    each job 20 times, and copies its dead letters to the topic dlq.NAME. It sets no retention: jobs stay at least
    until they are done, and dead letters do not expire.
    """
    settings = dict(parse_pairs(config or (), "--config")) | ({} if start is None else {START: start})
    with connected_admin(bootstrap_servers) as admin, _showing_warnings():
        admin.ensure_queue(
            queue,
            topics=topics or (),
            partitions=partitions,
            attempts=attempts,
            backoff_ms=_milliseconds(backoff, "--backoff"),
            max_backoff_ms=_milliseconds(max_backoff, "--max-backoff"),
            lock_ms=_milliseconds(lock, "--lock"),
            dead_letter_topic=dead_letter_topic,
            delays=delays,
            settings=settings,
            upgrade=True,
        )
        values = queues.queue_settings(admin, queue)
        growing = [] if as_json else queues.topics_without_retention(admin, queue)
        if delays:
            _require_delays(admin, queue, topics)
    if as_json:
        print_json({"group_id": queue, "settings": values})
    else:
        rows = [(name, shown_value(name, value) or None) for name, value in values.items()]
        print_table(("setting", "value"), rows, title=f"queue {queue}")
    for topic in growing:
        command = klamm_command("topics alter", topic, options=["--config", "retention.ms=14d"])
        say(f"Finished jobs stay in {topic}. To delete those that are older than 14 days, run: {command}")


@contextmanager
def _showing_warnings() -> Iterator[None]:
    """Prints what `ensure_queue` has left out or removed. Commands otherwise hide the SDK's log."""
    logger = logging.getLogger("klamm.client.admin.queue_setup")
    handler = logging.StreamHandler()
    handler.setLevel(logging.WARNING)
    handler.setFormatter(logging.Formatter("klamm: warning: %(message)s"))
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)


def _require_delays(admin: Admin, queue: str, topics: list[str] | None) -> None:
    """Fails if the user may not set up delays. `ensure_queue` only logs that, because workers call it too."""
    for topic in topics or sorted({partition.topic for partition in admin.list_share_group_offsets(queue)}):
        try:
            admin.ensure_delays(topic)
        except TopicAuthorizationFailedError as error:
            fail(
                f"the queue is set up, but without delays: {error}. Delays need Write and DescribeConfigs on {topic}, "
                f"and Create and Describe on {topic}{INBOX_SUFFIX} and {topic}{LADDER_SUFFIX}. Grant these, or pass "
                "--no-delays"
            )


commands.command("dead-letters")(dead_letters.show)
commands.command("send-back")(dead_letters.send_back)
commands.command(
    "reset",
    help="""Change where a queue begins.

    All jobs from there on count as new, even those that are done. The queue must have no members. Without --execute it
    only shows the new offsets.""",
)(reset_command(offset_reset.reset_start_offsets))


@commands.command("delete")
@client_errors()
def delete_queues(
    names: Annotated[
        list[str], typer.Argument(metavar="QUEUES...", help="The queues to delete.", autocompletion=complete_queue)
    ],
    yes: Yes = False,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Delete queues without members.

    They forget which jobs are done, and lose their settings. All topics stay, and so do their delayed records.
    A new queue with the same name does not get their retries.
    """
    what = f"queue{'s' if len(names) > 1 else ''} {', '.join(names)}"
    with connected_admin(bootstrap_servers) as admin, suggesting(names, lambda: _all_groups(admin)):
        say(
            "Without `klamm queues setup`, a worker that uses a deleted queue may keep no dead letters. It also runs "
            "all jobs in the topic again. To prevent that, delete the topic too: klamm topics delete TOPIC"
        )
        confirm(f"Delete {what} with all settings", bootstrap_servers, yes=yes)
        has_scheduled = any(others.scheduled != 0 for *_, others in _look(admin, names))
        admin.delete_share_groups(names)
    say(f"Deleted {what} on {cluster_at(bootstrap_servers)}.")
    if has_scheduled:
        say("Delayed records will still arrive in their topic. To delete them too, run: klamm topics delete TOPIC")


def _milliseconds(text: str | None, option: str) -> int | None:
    try:
        return None if text is None else parse_duration_ms(text)
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint=option) from None


def _all_groups(admin: Admin) -> list[str]:
    """Returns the ids of groups of all types, because a group that is not a queue gets an error of its own."""
    return [group.group_id for group in admin.list_consumer_groups()]


def _print_partitions(offsets: Mapping[TopicPartition, ShareOffsets]) -> None:
    def counts(state: ShareOffsets) -> tuple[int | None, ...]:
        known = state.lag, state.waiting, state.in_work, state.paused, state.archiving
        return (None,) * len(known) if state.lag is None else known

    columns = ("topic", "partition", "start offset", *_COUNTS, "attempts")
    rows = [
        (*name, state.start_offset, *counts(state), attempts_text(state.attempts)) for name, state in offsets.items()
    ]
    if rows:
        print_table(*without_empty_columns(columns, rows, ("attempts",)))
    else:
        print("It reads no topic yet.")


def _print_problems(queue: str, backlog: queues.Backlog) -> None:
    for problem in backlog.problems:
        say(f"Dead letters or retries of {queue} cannot be written, so their jobs are kept: {problem}")
    for warning in retention_warnings(queue, backlog.deleted, is_expiring=backlog.is_expiring):
        say(warning)
    if backlog.unknown:
        say(f"The jobs of {queue} in {count_of(backlog.unknown, 'partition')} are not known: no leader has answered.")


def _document(group: GroupDescription, offsets: Mapping[TopicPartition, ShareOffsets]) -> dict[str, Any]:
    partitions = [{**name._asdict(), **state._asdict()} for name, state in offsets.items()]
    return {**group_document(group), "partitions": partitions}
