"""`python -m klamm.deploy.image`: runs the node of a container, with the settings in its environment variables.

    (nothing)       run the node
    NAME=VALUE ...  the same, with these variables too, as the image of Apache Kafka allows
    start FILE ...  the same, with the arguments of `kafka-server-start`
    config          print the configuration file, without passwords and keys
    join            prepare the volume of a controller that is added to a running cluster; then start the container
    readmit         let a controller that lost its data join its quorum again; then start the container
    recover ...     `klamm recover` with the settings and the volume of this container
    restore URL ... the same for `klamm restore` from a bucket

With the variables of Confluent's schema registry, it runs Klamm's registry instead (registry_variables.py). With
KLAMM_REGISTRY=true, it runs one beside the node.

environment.py explains the variables. When the node is ready, it also prints the lines for which the containers of
`testcontainers` wait.

Exit codes: those of every node (node/process/node_main.py).
"""

import argparse
import os
import re
import signal
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from ...broker import __main__ as broker
from ...broker.settings.config import BrokerConfig
from ...cluster.security.scram_credential import ScramCredential
from ...controller import __main__ as controller
from ...controller.config import ControllerConfig
from ...controller.first_users import parse_users
from ...controller.raft.contract import DataFolderError
from ...node.process.log_format import report_to_starter
from ...node.process.node_main import NEEDS_A_HUMAN, run_process
from ...node.settings.config_errors import ConfigErrors
from ...node.settings.config_file import read_config
from ...node.settings.node_config import Address, parse_properties
from ...proto.errors import KafkaConfigurationError
from ...proto.scram_salt import new_salt
from ..machine.paths import path_exists
from ..node.__main__ import run_node
from ..node.config import CombinedConfig
from . import run_folder
from .environment import DATA_FOLDER, NodeSettings, is_protected, node_settings, open_listener
from .first_start import FirstStart
from .neighbours import find_voters
from .other_images import CONFIG_FOLDERS, folder_on_volume, is_for_registry_alone
from .shown_settings import without_secrets

if TYPE_CHECKING:
    from .registry import RegistryBesideNode


MOUNTED_FILES: Final = tuple(f"{folder}/server.properties" for folder in ("/mnt/shared/config", *CONFIG_FOLDERS))
READY_LINES: Final = (
    "[KafkaServer id={node_id}] started",  # KafkaContainer of testcontainers for Python
    "[KafkaRaftServer nodeId={node_id}] Kafka Server started",  # the same, with_kraft()
    "[BrokerLifecycleManager id={node_id}] Transitioning from RECOVERY to RUNNING",  # those for Java
)
_DEFAULT_FILES: Final = re.compile(r"(/etc/kafka|(.*/)?config)/(kraft/)?(server|kafka)\.properties")
"""Kafka's images ship these files, or generate them from the variables."""
_USAGE: Final = "use kafka-server-start FILE [--override NAME=VALUE]..."


def main(arguments: Sequence[str] | None = None) -> int:
    """Runs the node or the command; returns the exit code."""
    # The first process of a container ignores signals that have no handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    given = list(sys.argv[1:] if arguments is None else arguments)
    command = given.pop(0) if given and "=" not in given[0] else ""
    environment = os.environ | dict(_variable(argument) for argument in given if not command)
    has_registry = _is_true(environment, "KLAMM_REGISTRY") and command in ("", "start")
    if not command and not has_registry and is_for_registry_alone(environment):
        from .registry import run_registry  # most containers never need it

        return run_registry(environment)
    try:
        named, overrides = read_arguments(given) if command == "start" else ("", {})
        settings = _settings(environment | overrides, named)
        if command == "config":
            print(without_secrets(settings.text), end="")
            return 0
        file = run_folder.write(run_folder.NODE_FILE, settings.text)
        registry = _registry_beside(settings, environment) if has_registry else None
    except (KafkaConfigurationError, DataFolderError, OSError) as error:
        print(f"The settings of this container are not valid: {error}", file=sys.stderr)
        return NEEDS_A_HUMAN
    if command in ("join", "readmit"):
        from ...controller import format as controller_format  # it imports gRPC, for which a node first sets variables

        return controller_format.main([command, "--config", str(file), *given])
    if command in ("recover", "restore"):
        os.execv(sys.executable, [sys.executable, "-P", "-m", "klamm.cli", command, "--config", str(file), *given])
    if command not in ("", "start"):
        known = "start, config, join, readmit, recover, restore or NAME=VALUE"
        print(f"unknown command {command!r}: use {known}", file=sys.stderr)
        return NEEDS_A_HUMAN
    try:
        return _run(settings, file, environment, registry)
    finally:
        if registry is not None:
            registry.stop()


def _registry_beside(settings: NodeSettings, environment: Mapping[str, str]) -> RegistryBesideNode | None:
    """Returns the registry to run beside this node, if any. Nodes often share their variables, so a node that is only a
    controller runs none.
    """
    from .registry import RegistryBesideNode

    if "broker" not in settings.roles:
        return None
    return RegistryBesideNode(environment, is_node_protected=is_protected(parse_properties(settings.text)))


def _variable(argument: str) -> tuple[str, str]:
    name, _, value = argument.partition("=")
    return name, value


def _read(path: Path) -> str:
    return read_config(path) if path_exists(path) else ""


def _settings(environment: Mapping[str, str], named: str) -> NodeSettings:
    """Reads the node's settings from the container's variables and files.

    `named` is the text of the file that the command names, if any.
    """
    noted = run_folder.read(run_folder.FIRST_CONTROLLERS)
    return node_settings(
        {"KAFKA_INITIAL_CONTROLLERS": noted, **environment},
        mounted=named or next(filter(None, map(_read, map(Path, MOUNTED_FILES))), ""),
        read_secret=lambda path: _read(Path(path)),
        data_folder=folder_on_volume(os.path.ismount, environment) or DATA_FOLDER,
        exists=os.path.exists,
        run_folder=str(run_folder.FOLDER),
        find_voters=find_voters,
    )


def _run(
    settings: NodeSettings, file: Path, environment: Mapping[str, str], registry: RegistryBesideNode | None
) -> int:
    notes = environment.get("KLAMM_QUORUM_NOTES")
    sidecar = environment.get("KLAMM_SIDECAR")
    # This reports mistakes in the variables.
    parser = argparse.ArgumentParser(prog="KLAMM_ADD_SCRAM", usage=argparse.SUPPRESS)
    users = partial(_first_users, parser, settings, environment)
    new_quorum = _is_true(environment, "KLAMM_NEW_QUORUM") if environment.get("KLAMM_NEW_QUORUM") else None
    first_start = FirstStart(new_quorum, Path(notes) if notes else None, users, Path(sidecar) if sidecar else None)
    log_dir_lost = _is_true(environment, "KLAMM_LOG_DIR_LOST")
    given = argparse.Namespace(config=file, log_level=settings.log_level)
    on_ready = partial(_on_ready, settings, registry)
    other_processes = 0 if registry is None else 2  # a registry parses schemas in a second process

    async def run_combined(config: CombinedConfig) -> int:
        _note_address(config.broker)
        await first_start.format_if_new(config.controller, config.broker.log_dirs, config.monitoring)
        return await run_node(
            config,
            log_dir_lost=log_dir_lost,
            on_ready=partial(on_ready, config.broker),
            other_processes=other_processes,
        )

    async def run_controller(config: ControllerConfig) -> int:
        await first_start.format_if_new(config, (), config.monitoring)
        return await controller.run(config, on_ready=lambda: _tell_lines(config.node_id))

    async def run_broker(config: BrokerConfig) -> int:
        _note_address(config)
        return await broker.run(
            config, log_dir_lost=log_dir_lost, on_ready=partial(on_ready, config), other_processes=other_processes
        )

    def loader[Config: (BrokerConfig, ControllerConfig, CombinedConfig)](
        load: Callable[[Path, ConfigErrors], Config],
    ) -> Callable[[Path], Config]:
        return lambda path: load(path, _errors_so_far(settings))

    try:
        if settings.roles == {"broker"}:
            return run_process("broker", given, loader(BrokerConfig.load), run_broker)
        if settings.roles == {"controller"}:
            return run_process("controller", given, loader(ControllerConfig.load), run_controller)
        return run_process("node", given, loader(CombinedConfig.load), run_combined)
    except DataFolderError as error:
        print(error, file=sys.stderr)
        return NEEDS_A_HUMAN


def _errors_so_far(settings: NodeSettings) -> ConfigErrors:
    """Passes on the problems found so far. The node adds those in the file, so that one message lists them all."""
    errors = ConfigErrors()
    for refusal in settings.refusals:
        errors.add(refusal)
    for remark in settings.remarks:
        errors.remark(remark)
    return errors


def _first_users(
    parser: argparse.ArgumentParser, settings: NodeSettings, environment: Mapping[str, str]
) -> list[ScramCredential]:
    """Returns the first users: those from Bitnami's variables, from Kafka's tools, and from KLAMM_ADD_SCRAM, which
    takes precedence.
    """
    users = [
        ScramCredential.of_password(user.name, user.mechanism, user.password, new_salt())
        for user in (*settings.first_users, *run_folder.noted_users())
    ]
    users += parse_users(parser, environment.get("KLAMM_ADD_SCRAM", "").split())
    return list({(credential.user, credential.mechanism): credential for credential in users}.values())


def _is_true(environment: Mapping[str, str], name: str) -> bool:
    return environment.get(name, "").strip().lower() in ("1", "true", "yes")


def _note_address(config: BrokerConfig) -> None:
    """Records the node's address. This must happen before the node is ready, because `klamm status --wait` needs it."""
    run_folder.write(run_folder.GRPC_ADDRESS, str(_local_address(config)))


def _local_address(config: BrokerConfig) -> Address:
    host = "localhost" if config.listen.is_loopback or config.listen.host in ("0.0.0.0", "::") else config.listen.host
    return config.listen._replace(host=host)


def _on_ready(settings: NodeSettings, registry: RegistryBesideNode | None, config: BrokerConfig) -> None:
    if registry is not None:
        registry.start(_local_address(config), config.advertised or config.listen)
    if settings.first_topics:
        from .tools.topics import create_first_topics  # most nodes never need it

        server = open_listener(parse_properties(settings.text))
        threading.Thread(target=create_first_topics, args=(settings.first_topics, server), daemon=True).start()
    _log_ready(config)


def _log_ready(config: BrokerConfig) -> None:
    """Logs the addresses that are advertised to clients. Wrong ones are the most common mistake with containers."""
    listeners = (
        [] if config.kafka is None else [(listener.listen, listener.advertised) for listener in config.kafka.listeners]
    )
    for listen, advertised in (*listeners, (config.listen, config.advertised)):
        report_to_starter(f"Clients that connect to port {listen.port} are told to use {advertised or listen}")
    _tell_lines(config.node_id)


def _tell_lines(node_id: int) -> None:
    for line in READY_LINES:
        report_to_starter(line.format(node_id=node_id))


def read_arguments(arguments: Sequence[str]) -> tuple[str, dict[str, str]]:
    """Reads the arguments of `kafka-server-start`. Returns the text of the file, and a variable for each override.

    :raises KafkaConfigurationError: they have another form, or the file cannot be read
    """
    if not arguments:
        raise KafkaConfigurationError(_USAGE)
    path = Path(arguments[0])
    variables = {}
    for argument in filter(None, (argument.removeprefix("--override").removeprefix("=") for argument in arguments[1:])):
        name, equals, value = argument.partition("=")
        if not equals:
            raise KafkaConfigurationError(_USAGE)
        words = name.replace("_", "__").replace("-", "___").replace(".", "_")
        variables[f"KAFKA_{words.upper()}"] = value.replace("\\", "\\\\")
    is_left_out = _DEFAULT_FILES.fullmatch(arguments[0]) and not path_exists(path)
    return "" if is_left_out else read_config(path), variables


if __name__ == "__main__":
    sys.exit(main())
