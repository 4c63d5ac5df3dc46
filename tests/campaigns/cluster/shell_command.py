"""Runs the programs that set up hosts and disks: ip, tc and mount."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence


class ShellCommandError(Exception):
    """A program is missing or has failed. The message includes its stderr."""


def run(*command: str, standard_input: str | None = None) -> str:
    """Returns what the program prints. :raises ShellCommandError: it failed, or is not installed"""
    try:
        done = subprocess.run(command, input=standard_input, capture_output=True, text=True, check=False)
    except FileNotFoundError as error:
        raise ShellCommandError(f"{command[0]} is not installed") from error
    if done.returncode != 0:
        fed = "" if standard_input is None else f" (given {standard_input!r})"
        raise ShellCommandError(f"{' '.join(command)}{fed}: {done.stderr.strip() or f'exit code {done.returncode}'}")
    return done.stdout


def succeeds(commands: Sequence[Sequence[str]]) -> bool:
    """Runs the commands until one fails. Returns True if none did."""
    try:
        for command in commands:
            run(*command)
    except ShellCommandError:
        return False
    return True
