"""`klamm doctor`: the mistakes of clients that the brokers have noticed."""

import time
from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated

import typer

from ..base.escaping import Lines
from ..base.wording import count_of, time_ago
from ..proto.client_warnings.catalog import kinds_named
from .terminal.output import BootstrapServers, Json, client_errors, connected_admin, fail, print_json, say

if TYPE_CHECKING:
    from ..client.admin.client_warnings import ClientWarningInfo


def doctor(
    client: Annotated[
        str | None, typer.Option("--client", metavar="ID", help="Show only warnings about this client id.")
    ] = None,
    allow: Annotated[
        list[str] | None,
        typer.Option("--allow", metavar="KIND", help="Leave out a kind, such as weak_acks. Can be repeated."),
    ] = None,
    minutes: Annotated[
        float | None,
        typer.Option("--minutes", min=0, metavar="N", help="Show only what was seen in the last N minutes."),
    ] = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show the mistakes of clients that the brokers have noticed.

    Each warning of the last 24 hours says what to change. The exit code is 1 if there is one, or if a broker did not
    answer. For the cluster itself, see `klamm status`.
    """
    try:
        allowed = kinds_named(allow or ())
    except ValueError as error:
        raise typer.BadParameter(str(error), param_hint="--allow") from None
    with client_errors():
        with connected_admin(bootstrap_servers) as admin:
            listing = admin.list_client_warnings()
        now_ms = time.time() * 1000
        warnings = [
            warning
            for warning in listing.warnings
            if warning.kind not in allowed
            and client in (None, warning.client)
            and (minutes is None or now_ms - warning.last_time_ms <= minutes * 60_000)
        ]
        if as_json:
            print_json({"warnings": [asdict(warning) for warning in warnings], "unanswered": listing.unanswered})
        else:
            for warning in warnings:
                _show(warning, now_ms)
        problems = [f"{count_of(len(warnings), 'warning')} about clients"] if warnings else []
        problems += [f"broker {broker_id} did not answer: {why}" for broker_id, why in listing.unanswered.items()]
        if problems:
            fail("; ".join(problems))
        if not as_json:
            say("There are no warnings about clients.")


def _show(warning: ClientWarningInfo, now_ms: float) -> None:
    last = time_ago(now_ms - warning.last_time_ms)
    say(f"{warning.kind}: seen {count_of(warning.count, 'time')}, last {last} from {warning.host}")
    say(Lines(f"  {warning.message}\n  {warning.remedy}\n"))
