"""`klamm demo ...`: demos that start their own cluster."""

import os
import sys
from pathlib import Path
from typing import Annotated

import typer

from ..commands import command_group
from ..terminal.output import client_errors

commands = command_group()


@commands.command("failover")
def demo_failover(
    plain: Annotated[bool, typer.Option("--plain", help="Print plain lines instead of the live view.")] = False,
    keep: Annotated[
        Path | None, typer.Option(help="Keep data and logs in this folder, which must not exist yet.")
    ] = None,
    lines: Annotated[
        int, typer.Option(min=20_000, help="Write at most this many lines of Python's standard library.")
    ] = 50_000,
) -> None:
    """Kill nodes under load, and check that no record is lost.

    The load is slowed down, so that you can watch. The exit code is 1 if a record is lost.
    """
    from .failover import run_failover_demo

    if keep is not None and keep.exists():
        raise typer.BadParameter(f"{keep} already exists", param_hint="--keep")
    with client_errors():
        is_live = sys.stdout.isatty() and os.environ.get("TERM") not in ("dumb", "unknown")
        code = run_failover_demo(plain=plain or not is_live, keep=keep, lines_max=lines)
    raise typer.Exit(code)
