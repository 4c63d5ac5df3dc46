"""The program behind `klamm node format`: prepares a controller's data folder.

    new      once for each controller of a brand-new quorum (`--new-quorum` does the same at the first start)
    join     for a controller that is added to a running quorum, also in place of one whose disk is lost (KIP-853)
    readmit  for a controller whose folder was wiped or is damaged

All take `--config F`, the configuration file of the controller or of a combined node, or the two settings they need:
`--data-folder D --quorum-id Q`. With the configuration file, `new` asks the other controllers, and is refused if this
one has taken part in the quorum before, or if the quorum runs without it (first_start.py). `--add-scram` names users
that can log in from the start. `join` and `readmit` move old files into a subfolder if you add `--set-aside`.

`readmit` is safe only while a majority of the controllers, not counting this one, still has its data. The controller
then starts empty, learns everything from the leader, and becomes a voter again once it has caught up.

Exit code: 0 done, 1 refused (the message says why and what to do), 2 wrong usage or configuration.
"""

import argparse
import asyncio
import secrets
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from ..base.operating_system import USE_WSL

if sys.platform == "win32":  # before the other imports, which fail there
    sys.exit(USE_WSL)

from ..node.settings.config_errors import ConfigErrors
from ..node.settings.config_file import read_properties
from ..node.settings.kafka_properties import from_kafka
from ..node.settings.node_config import ConfigDefinition, ConfigValues, NodeConfigKey
from ..node.settings.node_network_keys import NodeNetworkConfig, node_network
from ..node.settings.providers import with_provided_values
from ..node.settings.setting import keys_of, view
from ..proto.errors import KafkaConfigurationError
from ..transport.node_identity import NodeRole
from .config import BOOTSTRAP, METADATA_LOG_DIR, NODE_ID, QUORUM_ID, VOTERS, ControllerConfig
from .first_start import check_is_new
from .first_users import add_option, encode_users, parse_users
from .raft.contract import DataFolderError
from .raft.quorum_folder import check_unformatted, format_joining, format_new, new_directory_id, readmit


def main(arguments: Sequence[str] | None = None) -> int:
    """Runs the command; returns its exit code."""
    parser = argparse.ArgumentParser(prog="klamm node format", description="Prepare the data folder of a controller.")
    commands = parser.add_subparsers(dest="command", required=True)
    for name, help_text in (
        ("new", "format the folder of a controller of a new quorum"),
        ("join", "format the folder of a controller that is added to a running quorum"),
        ("readmit", "let a controller that lost its data join its quorum again"),
    ):
        command = commands.add_parser(name, help=help_text)
        command.add_argument("--config", type=Path, metavar="F", help="the configuration file of the node")
        command.add_argument(
            "--data-folder", type=Path, help="the data folder, if there is no --config (metadata.log.dir)"
        )
        command.add_argument(
            "--quorum-id", help="the name of the quorum, if there is no --config (controller.quorum.id)"
        )
        if name == "new":
            add_option(command)
        else:
            command.add_argument(
                "--set-aside", action="store_true", help="first move existing files of a controller into a subfolder"
            )
    given = parser.parse_args(arguments)
    if given.config is None and (given.data_folder is None or given.quorum_id is None):
        parser.error("use either --config, or --data-folder and --quorum-id")
    first_users = parse_users(parser, given.add_scram) if given.command == "new" else ()
    try:
        if given.config is not None and read_properties(given.config).get("process.roles") == "broker":
            print(f"{given.config}: a broker needs no formatting, and is ready to start")
            return 0
        folder, quorum_id = _folder_and_quorum(given)
        if given.command == "new":
            check_unformatted(folder)
            _ask_others(given.config, quorum_id)
            format_new(folder, quorum_id, first_users=encode_users(first_users))
        elif given.command == "join":
            format_joining(folder, quorum_id, new_directory_id(), set_aside=given.set_aside)
        else:
            readmit(folder, quorum_id, learner_id=secrets.randbits(62) + 1, set_aside=given.set_aside)
    except KafkaConfigurationError as error:
        print(f"{given.config}: {error}", file=sys.stderr)
        return 2
    except (DataFolderError, OSError, ValueError) as error:
        print(error, file=sys.stderr)
        return 1
    print(f"{folder}: the controller is ready to start ({given.command}, quorum {quorum_id})")
    return 0


def _ask_others(config: Path | None, quorum_id: str) -> None:
    """Asks the other voters whether they know this controller.

    :raises DataFolderError: this controller may have taken part in the quorum before.
    """
    properties = {} if config is None else _properties(config)
    if NODE_ID.name in properties and (VOTERS.name in properties or BOOTSTRAP.name in properties):
        values = _values(properties, NODE_ID, VOTERS, *keys_of(NodeNetworkConfig))
        given = view(ControllerConfig, values)
        node_id = given.node_id
        voters = given.voters
        network = node_network(values, NodeRole.CONTROLLER, node_id)  # without it, no other controller would answer
        if asyncio.run(check_is_new(node_id, voters, quorum_id, network)):
            return
    print(
        "note: no other controller was asked whether this quorum has run before. That is fine for a new cluster. "
        "Otherwise use readmit instead of new, or join for an additional controller",
        file=sys.stderr,
    )


def _folder_and_quorum(given: argparse.Namespace) -> tuple[Path, str]:
    """Returns the data folder and the quorum's id from the options, or else from the configuration file."""
    folder: Path | None = given.data_folder
    quorum_id: str | None = given.quorum_id
    if folder is None or quorum_id is None:
        in_file = view(ControllerConfig, _values(_properties(given.config), METADATA_LOG_DIR, QUORUM_ID))
        folder = folder or in_file.metadata_log_dir
        quorum_id = quorum_id or in_file.quorum_id
    return folder, quorum_id


def _properties(config: Path) -> Mapping[str, str]:
    """Returns the settings as the node understands them, also in a file of Apache Kafka.

    Only process.roles tells which node that is, and so which folder it uses if the file names none for the metadata.
    """
    properties = read_properties(config)
    roles = properties.pop("process.roles", None)
    if roles is None:
        errors = ConfigErrors()
        provided = with_provided_values(properties, errors)
        errors.check()
        return provided
    return from_kafka(properties, frozenset(role.strip() for role in roles.split(","))).properties


def _values(properties: Mapping[str, str], *keys: NodeConfigKey[Any]) -> ConfigValues:
    """Reads these settings alone. Mistakes in the others are reported when the node starts."""
    return ConfigDefinition(keys).resolve({key.name: properties[key.name] for key in keys if key.name in properties})


if __name__ == "__main__":
    sys.exit(main())
