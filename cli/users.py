"""`klamm users ...`: the users that log in with a password."""

import os
import sys
from pathlib import Path
from typing import Annotated

import typer

from ..base.escaping import printable
from ..base.spelling import did_you_mean
from ..base.text_files import read_password, read_password_from
from ..client.security import FILE_VARIABLE, settings_in_file
from ..operations.user_acls import OPENS_WITHOUT_ACLS, STORED_ACLS_STAY, allows_leaving_with, remove_allows
from ..proto.errors import KafkaConfigurationError
from .commands import command_group
from .terminal.output import (
    BootstrapServers,
    Json,
    Yes,
    client_errors,
    cluster_at,
    confirm,
    connected_admin,
    fail,
    print_json,
    print_table,
    say,
)

commands = command_group()


User = Annotated[str, typer.Argument(help="The name of the user, without User: in front.")]
Mechanism = Annotated[
    str | None, typer.Option("--mechanism", help="SCRAM-SHA-512 or SCRAM-SHA-256, as the client's sasl.mechanism.")
]


@commands.command("list")
@client_errors()
def list_users(bootstrap_servers: BootstrapServers = None, as_json: Json = False) -> None:
    """List the users."""
    with connected_admin(bootstrap_servers) as admin:
        credentials = admin.describe_user_scram_credentials()
    if as_json:
        print_json([entry._asdict() for entry in credentials])
    elif credentials:
        print_table(("user", "mechanism", "iterations"), credentials)
    else:
        say("There are no users. To create one: klamm users set NAME")


@commands.command("set")
@client_errors()
def set_password(
    name: User,
    mechanism: Mechanism = None,
    iterations: Annotated[
        int, typer.Option("--iterations", min=4096, max=16384, help="More iterations make a password harder to guess.")
    ] = 4096,
    password_file: Annotated[
        Path | None,
        typer.Option(
            "--password-file",
            exists=True,
            dir_okay=False,
            readable=True,
            help="Read the password from the first line of this file. Default: ask for it, or read standard input.",
        ),
    ] = None,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Create a user, or give it a new password.

    The new password applies to all of the user's mechanisms, or with --mechanism only to that one.
    Clients that have logged in with the old password are disconnected.

    A password cannot be given as an option, because every user of a machine can read command lines.
    """
    password = given_password(name, password_file)
    wanted = None if mechanism is None else mechanism.upper()
    with connected_admin(bootstrap_servers) as admin:
        # Look this up before the change, which may replace the password that this command logs in with.
        known = [
            credential.mechanism for credential in admin.describe_user_scram_credentials() if credential.user == name
        ]
        admin.set_password(name, password, wanted, iterations)
    say(f"User {name} can log in with {wanted or ' and '.join(known) or 'SCRAM-SHA-512'}.")
    others = [other for other in known if wanted not in (None, other)]
    if others:
        print(f"Its password for {' and '.join(others)} has not changed.")
    own = settings_in_file()
    if own.get("sasl_plain_username") == name and wanted in (None, own.get("sasl_mechanism", "SCRAM-SHA-512")):
        say(f"This command logs in as {name}, too: write the new password into {os.environ[FILE_VARIABLE]}.")


@commands.command("delete")
@client_errors()
def delete_user(
    name: User, mechanism: Mechanism = None, yes: Yes = False, bootstrap_servers: BootstrapServers = None
) -> None:
    """Delete a user, or with --mechanism only one way to log in.

    Its clients are disconnected. With its last password, the ACLs that allow it something are removed too.
    Denies stay, and so does an ACL whose removal would open its resource to everybody.
    """
    with connected_admin(bootstrap_servers) as admin:
        known = admin.describe_user_scram_credentials()
        mechanisms = [credential.mechanism for credential in known if credential.user == name]
        if not mechanisms:
            fail(f"user {name!r} does not exist{did_you_mean(name, {credential.user for credential in known})}")
        what = f"user {name}" if mechanism is None else f"the {mechanism.upper()} login of user {name}"
        allows = allows_leaving_with(admin, name, mechanism.upper() if mechanism else None)
        if settings_in_file().get("sasl_plain_username") == name:
            allows.check_not_needed(name)
            say(f"This command logs in as {name}. Afterwards, only another administrator can let you in.", sys.stderr)
        question = f"Delete {what} and these ACLs" if allows.removable else f"Delete {what}"
        confirm(question, bootstrap_servers, yes=yes, details=allows.removable)
        remove_allows(admin, allows)
        for entry in allows.removable:
            say(f"Removed: {entry}")
        admin.delete_password(name, mechanism.upper() if mechanism else None)
    say(f"Deleted {what} on {cluster_at(bootstrap_servers)}.")
    if not allows.are_known:
        say(STORED_ACLS_STAY)
    for entry in allows.kept:
        say(f"Kept: {entry}")
    if allows.kept:
        say(
            f"With {OPENS_WITHOUT_ACLS}=true, everybody could use these resources without them. A new user of this "
            "name would inherit them, so give each resource another ACL, and then remove them."
        )


@commands.command("replace-secret")
@client_errors()
def replace_secret(yes: Yes = False, bootstrap_servers: BootstrapServers = None) -> None:
    """Replace the secret that signs login tokens.

    All older tokens are refused. Passwords stay the same, and the SDK's clients log in again automatically.
    """
    with connected_admin(bootstrap_servers) as admin:
        confirm("Replace the secret that signs login tokens", bootstrap_servers, yes=yes)
        admin.replace_secret()
    say(f"Replaced the secret on {cluster_at(bootstrap_servers)}. Older login tokens are now refused.")


def given_password(name: str, file: Path | None) -> str:
    """Returns the first line of the file or of standard input.

    On a terminal, asks for it twice and does not show it.
    """
    if file is not None:
        return read_password(file, KafkaConfigurationError)
    if not sys.stdin.isatty():
        return read_password_from(sys.stdin.buffer, "standard input", KafkaConfigurationError)
    prompted: str = typer.prompt(f"Password for {printable(name)}", hide_input=True, confirmation_prompt=True, err=True)
    return prompted
