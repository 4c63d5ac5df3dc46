"""`klamm profile ...`: names for clusters, each with its address, TLS and login."""

import os
import sys
from pathlib import Path
from typing import Annotated, Any

import typer

from ..base.suggested_command import klamm_command
from ..client.environment import REGISTRY_KEY
from ..client.security import FILE_VARIABLE, SECURITY_DEFAULTS, check_security
from ..deploy.machine.errors import DeployError
from ..schemas.registry_client import is_private, parse_urls
from .arguments import reading_option
from .commands import command_group
from .profile_files import (
    LOCAL,
    create_profile,
    current_profile,
    delete_profile,
    load_profile,
    profile_names,
    set_current_profile,
)
from .terminal.output import Json, client_errors, describe_os_error, print_json, print_table, say
from .users import given_password

commands = command_group()


def _file(help_text: str) -> Any:
    return typer.Option(exists=True, dir_okay=False, metavar="FILE", help=help_text)


@commands.command("create")
@client_errors()
def create(
    name: Annotated[str, typer.Argument(help="A name for the profile, such as production.")],
    servers: Annotated[
        str,
        typer.Option(
            "--bootstrap-servers", "--bootstrap-server", metavar="HOST:PORT,...", help="The gRPC addresses of brokers."
        ),
    ],
    tls: Annotated[bool, typer.Option("--tls", help="Use TLS. The three files below imply it.")] = False,
    ca_file: Annotated[Path | None, _file("The certificate authority. Default: those of the system.")] = None,
    certificate_file: Annotated[Path | None, _file("Your own certificate.")] = None,
    key_file: Annotated[Path | None, _file("Its private key, unless it is in the same file.")] = None,
    user: Annotated[str | None, typer.Option(metavar="NAME", help="Log in as this user.")] = None,
    password_file: Annotated[
        Path | None, _file("The file with the password. Default: ask, or read standard input.")
    ] = None,
    mechanism: Annotated[str | None, typer.Option(help="SCRAM-SHA-512 (default), SCRAM-SHA-256 or PLAIN.")] = None,
    registry: Annotated[
        str | None,
        typer.Option("--registry-url", metavar="URL,...", help="Its schema registry, with the same TLS and login."),
    ] = None,
) -> None:
    """Give a name to a cluster and a login there.

    The password is stored in a file that only you can read. The cluster need not be running.
    """
    from ..client.config import parse_bootstrap_servers  # here, because the help does not need the client

    addresses = parse_bootstrap_servers(servers)
    if user is None and (password_file or mechanism):
        raise typer.BadParameter("a password needs a user; use --user")
    files = {"ssl_cafile": ca_file, "ssl_certfile": certificate_file, "ssl_keyfile": key_file}
    settings = {key: str(path.absolute()) for key, path in files.items() if path is not None}
    settings["security_protocol"] = ("" if user is None else "SASL_") + ("SSL" if tls or settings else "PLAINTEXT")
    if user is not None:
        settings |= {"sasl_plain_username": user, "sasl_plain_password": given_password(user, password_file)}
    if mechanism is not None:
        settings["sasl_mechanism"] = mechanism.upper()
    os.environ.pop(FILE_VARIABLE, None)  # the check would fill in from it
    check_security({**SECURITY_DEFAULTS, **settings})
    if registry is not None:
        with reading_option("--registry-url"):
            settings[REGISTRY_KEY] = ",".join(parse_urls(registry))
    created = create_profile(name, servers, settings)
    command = klamm_command("status", options=["--profile", name])
    say(f"Created profile {name} in {created.path}. Try it: {command}")
    if user is not None:
        say("Only you can read that file, but the password in it is not encrypted.")
    is_readable = settings["security_protocol"] == "SASL_PLAINTEXT" and settings.get("sasl_mechanism") == "PLAIN"
    if is_readable and not all(is_private(f"//{address}") for address in addresses):
        say("klamm: with PLAIN and without --tls, anyone on the network can read your password", sys.stderr)


@commands.command("list")
def list_profiles(as_json: Json = False) -> None:
    """List the profiles."""
    current = current_profile()
    rows = [(name, _servers_of(name), name == current) for name in profile_names()]
    if as_json:
        print_json([dict(zip(("name", "bootstrap_servers", "is_current"), row, strict=True)) for row in rows])
        return
    rows.append((LOCAL, "the cluster in the current folder", current == LOCAL))
    print_table(
        ("profile", "cluster", "current"),
        [(name, servers or "(damaged)", "yes" if is_current else None) for name, servers, is_current in rows],
    )


def _servers_of(name: str) -> str | None:
    """Returns a profile's addresses, or None if its file is damaged, so that the other profiles are still listed."""
    try:
        return load_profile(name).bootstrap_servers
    except (DeployError, OSError) as error:
        say(f"klamm: {describe_os_error(error) if isinstance(error, OSError) else error}", sys.stderr)
        return None


@commands.command("use")
def use(name: Annotated[str, typer.Argument(help="The name of the profile.")]) -> None:
    """Use this profile when a command names no cluster."""
    if name != LOCAL:
        load_profile(name)
    set_current_profile(name)
    say(f"The current profile is {name}. To clear it: klamm profile unset")


@commands.command("unset")
def unset() -> None:
    """Clear the current profile. No profile is deleted."""
    set_current_profile(None)
    say("There is no current profile.")


@commands.command("delete")
def delete(name: Annotated[str, typer.Argument(help="The name of the profile.")]) -> None:
    """Forget a profile. Its cluster stays as it is."""
    delete_profile(name)
    say(f"Deleted profile {name}.")
