"""`klamm clients`: who is connected to the brokers."""

from typing import Annotated

import typer

from ..base.wording import count_of, id_list, time_span
from ..operations.clients import ConnectedClient, connected_clients
from .terminal.output import BootstrapServers, Json, client_errors, connected_admin, fail, print_json, print_table, say

_COLUMNS = ("client id", "library", "user", "host", "listener", "brokers", "connections", "age", "idle")


def clients(
    client: Annotated[
        str, typer.Option("--client", metavar="TEXT", help="Show only clients whose id contains this text.")
    ] = "",
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """List the clients that are connected to the brokers.

    Connections with the same client id, library, user and host share a row; --json lists each with its port. The exit
    code is 1 if a broker did not answer. For the mistakes of clients, see `klamm doctor`.
    """
    with client_errors():
        with connected_admin(bootstrap_servers) as admin:
            listing = admin.list_connections(client)
        if as_json:
            print_json(
                {**listing._asdict(), "connections": [connection._asdict() for connection in listing.connections]}
            )
        elif listing.connections:
            print_table(_COLUMNS, [_row(summary) for summary in connected_clients(listing.connections)])
        else:
            say("No such client is connected.")
        if listing.left_out and not as_json:
            say(f"Not shown: {count_of(listing.left_out, 'more connection')}. Narrow the list with --client.")
        if listing.unanswered:
            fail(
                "; ".join(f"broker {broker_id} did not answer: {why}" for broker_id, why in listing.unanswered.items())
            )


def _row(client: ConnectedClient) -> tuple[object, ...]:
    return (
        client.client_id or None,
        client.software or None,
        client.user.removeprefix("User:") or None,
        client.host,
        client.listener,
        id_list(client.brokers),
        len(client.connections),
        time_span(client.age_ms),
        None if client.idle_ms is None else time_span(client.idle_ms),
    )
