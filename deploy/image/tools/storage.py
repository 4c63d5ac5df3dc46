"""`kafka-storage`, and the other preparations that scripts make before they start a broker (`../run_folder.py`)."""

import argparse
import base64
import os
import re
import uuid
from collections.abc import Mapping, Sequence
from typing import Final

from ....proto.errors import KafkaConfigurationError
from .. import run_folder
from .options import pairs

_USER: Final = re.compile(r"([^=]*)=\[(.*)\]")
_OF_A_BROKER: Final = re.compile(r"KAFKA_(CFG_)?(ADVERTISED_)?LISTENERS")


def main(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> None:
    """Print a value for CLUSTER_ID, or note the first users and controllers for the node of this container."""
    parser.add_argument("command", choices=["random-uuid", "format"])
    parser.add_argument("--add-scram", "-S", action="append", default=[], metavar="MECHANISM=[name=...,password=...]")
    parser.add_argument("--initial-controllers", "-I", metavar="ID@HOST:PORT:DIRECTORY,...")
    for names in (("--config", "-c"), ("--cluster-id", "-t"), ("--release-version", "-r"), ("--feature", "-f")):
        parser.add_argument(*names, nargs="?", help="has no effect")
    for names in (("--ignore-formatted", "-g"), ("--standalone", "-s"), ("--no-initial-controllers", "-N")):
        parser.add_argument(*names, action="store_true", help="has no effect")
    given = parser.parse_args(arguments)
    if given.command == "random-uuid":
        # The letter keeps it from beginning with a hyphen, which looks like an option.
        print("k" + base64.urlsafe_b64encode(uuid.uuid4().bytes).decode()[1:22])
        return
    for text in given.add_scram:
        if (user := _USER.fullmatch(text.strip("'"))) is None:
            raise KafkaConfigurationError("--add-scram must have the form SCRAM-SHA-512=[name=...,password=...]")
        _note(user[1], user[2])
    if given.initial_controllers:
        run_folder.write(run_folder.FIRST_CONTROLLERS, given.initial_controllers)
    print("The node formats its folder when it starts. Users and controllers count only for one in this container.")


def note_passwords(user: str, changes: Mapping[str, str | None]) -> bool:
    """Notes the passwords that `kafka-configs --zookeeper` sets.

    Returns False unless this container is about to start a broker.
    """
    is_before_start = any(map(_OF_A_BROKER.fullmatch, os.environ)) and not run_folder.read(run_folder.NODE_FILE)
    if not is_before_start or not all(text and key.startswith("SCRAM") for key, text in changes.items()):
        return False
    for mechanism, text in changes.items():
        _note(mechanism, text or "", user)
    print(f"If this container starts a new cluster, it begins with user {user}.")
    return True


def _note(mechanism: str, text: str, name: str = "") -> None:
    values = {key: value.strip().strip('"') for key, value in pairs(text.split(",")).items()}
    name = name or values.get("name", "")
    if not (name and values.get("password")):
        raise KafkaConfigurationError("a first user needs a name and a password; a salted password cannot be used")
    run_folder.note_user(name, mechanism, values["password"])
