"""The folder in which the programs of one container share files: the node's configuration, and the results of Kafka's
tools.

Scripts for Kafka's images prepare a broker with `kafka-storage` and `kafka-configs` before they start it. Klamm's node
formats its folder itself, so these tools only note here what it has to begin with.
"""

import json
import os
from pathlib import Path
from typing import Final

from ...base.text_files import read_text
from ...cluster.security.scram_credential import ScramMechanism
from ...proto.errors import KafkaConfigurationError
from ...transport.node_network import make_private
from .environment import RUN_FOLDER
from .security_variables import FirstUser

NODE_FILE: Final = "node.properties"
FIRST_CONTROLLERS: Final = "first-controllers"
GRPC_ADDRESS: Final = "grpc-address"  # for the command `klamm` in root/opt/kafka/bin
REGISTRY_URL: Final = "registry-url"  # also for that command
_FIRST_USERS: Final = "first-users"
# The variable lets tests run the image's programs without a container.
FOLDER: Final = Path(os.environ.get("KLAMM_RUN_FOLDER") or RUN_FOLDER)


def write(name: str, text: str) -> Path:
    """Writes a file where only this user can read it: it may have passwords."""
    make_private(FOLDER)
    (FOLDER / name).write_text(text, encoding="utf-8")
    return FOLDER / name


def read(name: str) -> str:
    """Returns the text of a file, or "" if there is none."""
    if not (FOLDER / name).exists():
        return ""
    make_private(FOLDER)  # ignore a file that another user has put there
    return read_text(FOLDER / name, KafkaConfigurationError)


def note_user(name: str, mechanism: str, password: str) -> None:
    """Adds a user with whom a new cluster begins.

    :raises KafkaConfigurationError: that is no mechanism of SCRAM
    """
    numbers = {scram.sasl_name: scram.value for scram in ScramMechanism}
    if mechanism not in numbers:
        raise KafkaConfigurationError(f"the mechanism of user {name} must be one of {', '.join(numbers)}")
    write(_FIRST_USERS, read(_FIRST_USERS) + json.dumps([name, numbers[mechanism], password]) + "\n")


def noted_users() -> list[FirstUser]:
    """Returns the users that `note_user` has added."""
    notes = map(json.loads, read(_FIRST_USERS).splitlines())
    return [FirstUser(name, ScramMechanism(number), password) for name, number, password in notes]
