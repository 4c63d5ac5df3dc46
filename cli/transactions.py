"""`klamm transactions ...`: finds and ends open transactions."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from ..base.spelling import did_you_mean
from ..base.suggested_command import klamm_command
from ..client.structs import OpenTransaction, TransactionDescription
from ..operations.transactions import hanging_transaction, is_ending, records_waiting, state_of
from ..proto.errors import TransactionalIdNotFoundError
from ..proto.identifiers import TopicPartition
from .arguments import parse_state
from .commands import command_group
from .completion import complete_topic, complete_transactional_id
from .terminal.output import (
    BootstrapServers,
    Json,
    Yes,
    client_errors,
    cluster_at,
    confirm,
    connected_admin,
    print_heading,
    print_json,
    print_table,
    say,
    without_empty_columns,
)

if TYPE_CHECKING:
    from ..client.admin import Admin

commands = command_group()

_STATES: Final = ("Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort", "Dead")
_SECONDS_MAX: Final = 10**9


@commands.command("list")
@client_errors()
def list_transactions(
    state: Annotated[
        list[str] | None,
        typer.Option("--state", help="Show only ids in this state, such as Ongoing or Empty. Can be repeated."),
    ] = None,
    older_than: Annotated[
        float,
        typer.Option(
            "--older-than",
            min=0,
            max=_SECONDS_MAX,
            metavar="SECONDS",
            help="Show only transactions that have been open for longer.",
        ),
    ] = 0,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """List the transactional ids and their states."""
    states = [parse_state(text, _STATES) for text in state or ()]
    with connected_admin(bootstrap_servers) as admin:
        transactions = admin.list_transactions(states, duration_filter_ms=int(older_than * 1000))
    if as_json:
        print_json([entry._asdict() for entry in transactions])
    elif transactions:
        print_table(("transactional id", "producer id", "state"), transactions)
    else:
        print("There are no transactions like this." if states or older_than else "There are no transactional ids.")


@commands.command("describe")
@client_errors()
def describe_transactions(
    transactional_ids: Annotated[
        list[str], typer.Argument(help="The transactional ids to show.", autocompletion=complete_transactional_id)
    ],
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show the producers and partitions of transactional ids."""
    with connected_admin(bootstrap_servers) as admin, _suggesting(admin, transactional_ids):
        transactions = list(admin.describe_transactions(transactional_ids).values())
    if as_json:
        print_json([_document(entry) for entry in transactions])
        return
    for entry in transactions:
        print_heading(f"transactional id {entry.transactional_id}", entry.state)
        row = (
            _time(entry.transaction_start_time_ms),
            f"{entry.transaction_timeout_ms / 1000:g} s",
            entry.producer_id,
            entry.producer_epoch,
            entry.client_id or None,
            entry.client_host or None,
            entry.coordinator,
            ", ".join(f"{topic}:{number}" for topic, number in entry.topic_partitions) or None,
        )
        columns = ("open since", "timeout", "producer id", "epoch", "client id", "host", "coordinator", "partitions")
        print_table(*without_empty_columns(columns, [row], ("open since", "client id", "host", "partitions")))


@commands.command("find-hanging")
@client_errors()
def find_hanging(
    older_than: Annotated[
        float,
        typer.Option(
            "--older-than", min=0, max=_SECONDS_MAX, metavar="SECONDS", help="Leave out transactions that are newer."
        ),
    ] = 10,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show which transactions keep consumers waiting.

    Consumers with isolation level read_committed cannot read past the first record of an open transaction.
    """
    before_ms = time.time() * 1000 - older_than * 1000
    with connected_admin(bootstrap_servers) as admin:
        open_transactions = [entry for entry in admin.list_open_transactions() if entry.since_ms <= before_ms]
    if as_json:
        print_json([_open_document(entry) for entry in open_transactions])
        return
    if not open_transactions:
        print(f"No transaction has been open for more than {older_than:g} s.")
        return
    columns = ("topic", "partition", "first offset", "records waiting", "open since", "transactional id", "client id")
    print_table((*columns, "host", "producer id", "state"), [_open_row(entry) for entry in open_transactions])
    if hanging := [entry for entry in open_transactions if state_of(entry) == "hangs"]:
        topic, number = hanging[0].topic_partition
        producer_id = hanging[0].producer.producer_id
        command = klamm_command(
            "transactions abort", options=["--topic", topic, "--partition", number, "--producer-id", producer_id]
        )
        say(f"A transaction that hangs stays open until you abort it: {command}")
    if any(entry.is_hidden for entry in open_transactions):
        say("To see who owns the hidden ones, you need the permission to describe all transactional ids.")
    owned = [entry.transaction for entry in open_transactions if entry.transaction is not None]
    if abortable := [owner.transactional_id for owner in owned if not is_ending(owner)]:
        command = klamm_command("transactions abort", abortable[0])
        say(f"Brokers abort open ones when they time out. To do it now: {command}")
    if any(map(is_ending, owned)):
        say(
            "One that is ending has been decided, and waits for its partitions. To see what is wrong there: klamm "
            "status"
        )


@commands.command("abort")
@client_errors()
def abort_transaction(
    transactional_ids: Annotated[
        list[str] | None,
        typer.Argument(
            help="Abort the open transaction of this id, and stop its producer.",
            autocompletion=complete_transactional_id,
        ),
    ] = None,
    topic: Annotated[
        str | None,
        typer.Option(
            "--topic", "-t", help="Abort a transaction that hangs in this topic.", autocompletion=complete_topic
        ),
    ] = None,
    partition: Annotated[
        int | None, typer.Option("--partition", "-p", min=0, help="The partition in which it hangs.")
    ] = None,
    producer_id: Annotated[int | None, typer.Option("--producer-id", min=0, help="The id of its producer.")] = None,
    yes: Yes = False,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Abort open transactions.

    Name transactional ids, or for a transaction that hangs: --topic, --partition and --producer-id.
    """
    if transactional_ids:
        if (topic, partition, producer_id) != (None, None, None):
            raise typer.BadParameter("use either transactional ids, or --topic, --partition and --producer-id")
        confirm(f"Abort the transactions of {', '.join(transactional_ids)}", bootstrap_servers, yes=yes)
        _abort_by_id(bootstrap_servers, transactional_ids)
    elif topic is None or partition is None or producer_id is None:
        raise typer.BadParameter("name a transactional id, or use --topic, --partition and --producer-id together")
    else:
        confirm(f"Abort the transaction of producer {producer_id}", bootstrap_servers, yes=yes)
        _abort_hanging(bootstrap_servers, topic, partition, producer_id)


def _abort_by_id(bootstrap_servers: str | None, transactional_ids: list[str]) -> None:
    """Aborts the open transactions of these ids, and fences their producers."""
    with connected_admin(bootstrap_servers) as admin, _suggesting(admin, transactional_ids):
        admin.describe_transactions(transactional_ids)  # the next step would create a missing one
        admin.fence_producers(transactional_ids)
    for name in transactional_ids:
        where = cluster_at(bootstrap_servers)
        say(f"Transactional id {name} has no open transaction any more on {where}. Its producer was stopped.")


def _abort_hanging(bootstrap_servers: str | None, topic: str, partition: int, producer_id: int) -> None:
    """Aborts a transaction in one partition.

    :raises KafkaError: it does not hang there
    """
    where = TopicPartition(topic, partition)
    with connected_admin(bootstrap_servers) as admin:
        entry = hanging_transaction(admin.list_open_transactions(), where, producer_id)
        admin.abort_transaction(entry.abort_spec)
    say(f"Aborted the transaction of producer {producer_id} in {where} on {cluster_at(bootstrap_servers)}.")


def _open_row(entry: OpenTransaction) -> tuple[object, ...]:
    owner = entry.transaction
    return (
        *entry.topic_partition,
        entry.start_offset,
        records_waiting(entry),
        _time(entry.since_ms),
        None if owner is None else owner.transactional_id,
        None if owner is None else owner.client_id or None,
        None if owner is None else owner.client_host or None,
        entry.producer.producer_id,
        state_of(entry),
    )


@contextmanager
def _suggesting(admin: Admin, names: list[str]) -> Iterator[None]:
    """Names the transactional id that does not exist, and a similar one that does."""
    try:
        yield
    except TransactionalIdNotFoundError:
        known = {entry.transactional_id for entry in admin.list_transactions()}
        for name in names:
            if name not in known:
                message = f"transactional id {name!r} does not exist{did_you_mean(name, known)}"
                raise TransactionalIdNotFoundError(message) from None
        raise


def _time(time_ms: int | None) -> str | None:
    return None if time_ms is None else datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="seconds")


def _document(entry: TransactionDescription) -> dict[str, Any]:
    return {**entry._asdict(), "topic_partitions": [partition._asdict() for partition in entry.topic_partitions]}


def _open_document(entry: OpenTransaction) -> dict[str, Any]:
    return {
        **entry.topic_partition._asdict(),
        "start_offset": entry.start_offset,
        "last_stable_offset": entry.last_stable_offset,
        "high_watermark": entry.high_watermark,
        "since_ms": entry.since_ms,
        "is_hanging": entry.is_hanging,
        "is_hidden": entry.is_hidden,
        "is_copied": entry.is_copied,
        "producer": entry.producer._asdict(),
        "transaction": None if entry.transaction is None else _document(entry.transaction),
    }
