"""The options of `klamm transactions ...`. `transactions.py` implements the commands."""

from __future__ import annotations

from typing import Annotated, Final

import typer

from ..terminal.output import BootstrapServers, Json, client_errors
from .commands import Commands
from .completion import complete_topic, complete_transactional_id

_SECONDS_MAX: Final = 10**9

transactions_app = typer.Typer(help="Find and end open transactions.", no_args_is_help=True, cls=Commands)


@transactions_app.command("list")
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
    from . import transactions as cli_transactions

    states = [cli_transactions.parse_state(text) for text in state or ()]
    with client_errors():
        cli_transactions.list_all(bootstrap_servers, states, older_than, as_json)


@transactions_app.command("describe")
def describe_transactions(
    transactional_ids: Annotated[
        list[str], typer.Argument(help="The transactional ids to show.", autocompletion=complete_transactional_id)
    ],
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show the producers and partitions of transactional ids."""
    from . import transactions as cli_transactions

    with client_errors():
        cli_transactions.describe(bootstrap_servers, transactional_ids, as_json)


@transactions_app.command("find-hanging")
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

    Consumers with isolation level read_committed read no further than to the first record of an open transaction.
    """
    from . import transactions as cli_transactions

    with client_errors():
        cli_transactions.find_hanging(bootstrap_servers, older_than, as_json)


@transactions_app.command("abort")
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
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Abort open transactions.

    Name transactional ids, or for a transaction that hangs: --topic, --partition and --producer-id.
    """
    from . import transactions as cli_transactions

    if transactional_ids:
        if (topic, partition, producer_id) != (None, None, None):
            raise typer.BadParameter("use either transactional ids, or --topic, --partition and --producer-id")
        with client_errors():
            cli_transactions.abort(bootstrap_servers, transactional_ids)
        return
    if topic is None or partition is None or producer_id is None:
        raise typer.BadParameter("name a transactional id, or use --topic, --partition and --producer-id together")
    with client_errors():
        cli_transactions.abort_hanging(bootstrap_servers, topic, partition, producer_id)
