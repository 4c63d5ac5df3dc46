"""`klamm time ...`: moves the time of a cluster of `klamm up --testing`."""

from datetime import timedelta
from typing import Annotated

import typer

from ..base.units import parse_duration_ms
from .commands import command_group
from .control import kit_of
from .folder import FOLDER, Folder
from .terminal.output import say

commands = command_group()


@commands.command("advance")
def advance_time(
    duration: Annotated[str, typer.Argument(help="Such as 46s, 5m, 8d or 1h30m.")], folder: Folder = FOLDER
) -> None:
    """Advance the cluster's time, and wait for the effects.

    The sessions of clients that are gone end, transactions time out, retention and compaction run, and offsets expire.
    Healthy clients are not harmed, and their own timers do not move.
    """
    length = parse_duration(duration)
    with kit_of(folder) as klamm:
        klamm.time.advance(length)
    say(f"Moved the time by {duration}.")


@commands.command("end-dead-sessions")
def end_dead_sessions(folder: Folder = FOLDER) -> None:
    """End the sessions and transactions of killed clients. Nothing gets older."""
    with kit_of(folder) as klamm:
        klamm.time.end_dead_sessions()
    say("No client whose connections are closed has a session or a transaction any more.")


def parse_duration(text: str) -> timedelta:
    """Reads "46s" or "1h30m".

    :raises typer.BadParameter: it has another form, or is zero
    """
    try:
        length = timedelta(milliseconds=parse_duration_ms(text))
    except ValueError, OverflowError:
        length = timedelta()
    if not length:
        message = f"{text!r} must be more than zero and have a unit, such as 46s, 5m, 2h or 8d"
        raise typer.BadParameter(message, param_hint="DURATION")
    return length
