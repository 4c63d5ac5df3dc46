"""Runs the programs that set up disks: mount and umount."""

import subprocess


class ShellCommandError(Exception):
    """A program is missing or has failed. The message includes its stderr."""


def run(*command: str) -> str:
    """Returns what the program prints. :raises ShellCommandError: it failed, or is not installed"""
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError as error:
        raise ShellCommandError(f"{command[0]} is not installed") from error
    if done.returncode != 0:
        raise ShellCommandError(f"{' '.join(command)}: {done.stderr.strip() or f'exit code {done.returncode}'}")
    return done.stdout
