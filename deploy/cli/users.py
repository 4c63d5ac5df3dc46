"""Implements `klamm users ...`."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Final

import typer

from ...client.operations.wording import did_you_mean
from ...client.security import FILE_VARIABLE, settings_in_file
from ..terminal.output import connected_admin, fail, print_json, print_table

PASSWORD_LENGTH_MAX: Final = 4096


def list_all(bootstrap_servers: str | None, as_json: bool) -> None:
    """Prints how users can log in."""
    with connected_admin(bootstrap_servers) as admin:
        found = admin.describe_user_scram_credentials()
    if as_json:
        print_json([entry._asdict() for entry in found])
    elif found:
        print_table(("user", "mechanism", "iterations"), found)
    else:
        print("There are no users. To create one: klamm users set NAME")


def read_password(name: str, file: Path | None) -> str:
    """The first line of the file or of standard input. On a terminal, asks for it twice and does not show it."""
    if file is None and sys.stdin.isatty():
        prompted: str = typer.prompt(f"Password for {name}", hide_input=True, confirmation_prompt=True, err=True)
        return prompted
    if file is None:
        line = sys.stdin.readline(PASSWORD_LENGTH_MAX + 2)
    else:
        with file.open(encoding="utf-8-sig") as stream:
            line = stream.readline(PASSWORD_LENGTH_MAX + 2)
    password = line.rstrip("\r\n")
    if not password:
        fail("the password is empty: its line must be the first one")
    if len(password) > PASSWORD_LENGTH_MAX:
        fail(f"a password has at most {PASSWORD_LENGTH_MAX} characters")
    return password


def set_password(
    bootstrap_servers: str | None, name: str, password: str, mechanism: str | None, iterations: int
) -> None:
    """Creates the user or changes its password. Tells where the old one is still valid."""
    wanted = None if mechanism is None else mechanism.upper()
    with connected_admin(bootstrap_servers) as admin:
        # Not after the change: it may be the password of this very command.
        known = [each.mechanism for each in admin.describe_user_scram_credentials() if each.user == name]
        admin.set_password(name, password, wanted, iterations)
    print(f"User {name} can log in with {wanted or ' and '.join(known) or 'SCRAM-SHA-512'}.")
    others = [each for each in known if wanted not in (None, each)]
    if others:
        print(f"Its password for {' and '.join(others)} has not changed.")
    own = settings_in_file()
    if own.get("sasl_plain_username") == name and wanted in (None, own.get("sasl_mechanism", "SCRAM-SHA-512")):
        print(f"This command logs in as {name}, too: write the new password into {os.environ[FILE_VARIABLE]}.")


def delete(bootstrap_servers: str | None, name: str, mechanism: str | None) -> None:
    """Removes one way to log in, by default all."""
    with connected_admin(bootstrap_servers) as admin:
        known = admin.describe_user_scram_credentials()
        mechanisms = [each.mechanism for each in known if each.user == name]
        if not mechanisms:
            fail(f"user {name!r} does not exist{did_you_mean(name, {each.user for each in known})}")
        admin.delete_password(name, mechanism.upper() if mechanism else None)
    print(f"Deleted {name}." if mechanism is None else f"User {name} can no longer log in with {mechanism.upper()}.")
