"""The first users of a new cluster (KIP-900). If all clients must log in, there is no other way to add the first user.

They are given when the controllers' folders are formatted, and wait there in a file. The first active controller of the
cluster adds them in the same command with which it names the cluster. After that, the file has no effect.
"""

import base64
import getpass
import re
import sys
from argparse import ArgumentParser
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

from ..base.text_files import read_password, read_password_from
from ..cluster.security.scram_credential import ITERATIONS_MIN, ScramCredential, ScramMechanism
from ..proto.command_pb2 import AlterScramCredentialsCommand
from ..proto.errors import KafkaConfigurationError
from ..proto.scram_salt import new_salt
from .decisions.result import ItemError
from .decisions.security import decide_credential
from .raft.checked_properties import decode_properties, encode_properties
from .raft.contract import WAY_OUT
from .raft.durable_files import DiskFiles, DurableFiles, read_or_refuse
from .raft.quorum_folder import FIRST_USERS

FIRST_USERS_MAX: Final = 100
_FORM: Final = "SCRAM-SHA-512=[name=admin,password-file=FILE]"
_OPTION: Final = re.compile(r"([^=]*)=\[?(.*?)\]?")


def add_option(parser: ArgumentParser) -> None:
    """Adds `--add-scram`, for `parse_users`."""
    parser.add_argument(
        "--add-scram",
        action="append",
        default=[],
        metavar="USER",
        help=f"a user that can log in to the new cluster from the start: {_FORM}. Without a file, the password is the "
        "next line of standard input. Can be repeated; use the same on all controllers",
    )


def parse_users(parser: ArgumentParser, options: Sequence[str]) -> tuple[ScramCredential, ...]:
    """Reads the values of `--add-scram`. A mistake in them ends the program with exit code 2."""
    try:
        return credentials_from(options)
    except KafkaConfigurationError as error:
        parser.error(str(error))


def credentials_from(options: Sequence[str]) -> tuple[ScramCredential, ...]:
    """Returns the credentials for the values of `--add-scram`.

    :raises KafkaConfigurationError: a value is not valid, or its password cannot be read
    """
    try:
        if len(options) > FIRST_USERS_MAX:
            raise ValueError(f"at most {FIRST_USERS_MAX} users; add more when the cluster is running")
        return tuple(map(_parse_user, options))
    except (ValueError, OSError) as error:
        raise KafkaConfigurationError(f"--add-scram: {error}") from None


def _parse_user(option: str) -> ScramCredential:
    """Reads a user as Kafka's tool does, but without the password, which others could read in the list of processes."""
    match = _OPTION.fullmatch(option)
    mechanisms = {mechanism.sasl_name: mechanism for mechanism in ScramMechanism}
    if match is None or match[1] not in mechanisms:
        raise ValueError(f"a user must have the form {_FORM}, with one of {', '.join(mechanisms)}")
    values = dict(_pair(pair) for pair in match[2].split(","))
    if {"password", "saltedpassword"} & set(values):
        raise ValueError(
            "everybody on this machine can read a command line, so a password must not be there; use password-file=FILE"
        )
    name, file, iterations = (values.pop(key, "") for key in ("name", "password-file", "iterations"))
    if values or not name:
        raise ValueError(f"a user must have the form {_FORM}; iterations=NUMBER can be added")
    if iterations and not iterations.isdecimal():
        raise ValueError(f"iterations={iterations} must be a number")
    credential = ScramCredential.of_password(
        name,
        mechanisms[match[1]],
        _password(name, file),
        new_salt(),
        min(int(iterations or ITERATIONS_MIN), 2 * 10**6),  # what is too much is refused below
    )
    refusal = decide_credential(credential.to_message())
    if isinstance(refusal, ItemError):
        raise ValueError(refusal.message)
    return credential


def _pair(text: str) -> tuple[str, str]:
    key, _, value = text.partition("=")
    return key.strip(), value.strip().strip('"')


def _password(name: str, file: str) -> str:
    if file:
        return read_password(file, KafkaConfigurationError)
    if sys.stdin is not None and sys.stdin.isatty():
        return getpass.getpass(f"Password for {name}: ")
    return read_password_from(sys.stdin.buffer, "standard input", KafkaConfigurationError)


def encode_users(users: Iterable[ScramCredential]) -> bytes:
    """Returns the content of the file; empty without users.

    It has keys that are derived from passwords, and no password.
    """
    command = AlterScramCredentialsCommand(upsertions=[user.to_message() for user in users])
    text = base64.b64encode(command.SerializeToString(deterministic=True)).decode()
    return encode_properties({"users": text}) if text else b""


def read_users(data_folder: Path, file_system: DurableFiles | None = None) -> tuple[ScramCredential, ...]:
    """Returns the first users in the folder of a controller, if it has any.

    :raises DataFolderError: damaged
    """
    path = data_folder / FIRST_USERS
    data = read_or_refuse(file_system or DiskFiles(), path)
    if not data:
        return ()
    text = decode_properties(data, path, WAY_OUT)["users"]
    command = AlterScramCredentialsCommand.FromString(base64.b64decode(text))
    return tuple(map(ScramCredential.from_message, command.upsertions))
