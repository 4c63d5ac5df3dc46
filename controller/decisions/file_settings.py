"""Stores the cluster-wide settings that nodes have in their files (node/settings/cluster_wide.py).

The metadata have those of each registered broker, those of the active controller, and the combination that is in force.
A change of that affects partitions in the same way as one of the dynamic default. The metadata also say which
protections every broker is expected to have (node/settings/compared.py).
"""

from collections.abc import Mapping

from ...cluster.config_key import ConfigKey
from ...cluster.deleting_settings import deleting_settings_at, safest_of_files
from ...cluster.features import RECORDED_DECISIONS_VERSION
from ...cluster.frozen_settings import BROKER_FILE_KEYS, CONTROLLER_FILE_KEYS
from ...cluster.image import MetadataImage
from ...cluster.records import (
    CLUSTER_RESOURCE_NAME,
    CONFIG_RESOURCE_FILE,
    CONTROLLER_FILE_NAME,
    PROTECTIONS_NAME,
    config_record,
)
from ...node.settings.cluster_wide import OF_A_BROKER, OF_A_CONTROLLER, combined, given_texts
from ...node.settings.compared import ENTRIES_MAX, ENTRY_LENGTH_MAX, expected_protections, is_compared
from ...node.settings.node_config import ConfigDefinition, NodeConfigKey
from ...proto import command_pb2
from ...proto.command_pb2 import CommandResponse
from ...proto.errors import ErrorCode, KafkaConfigurationError
from ...proto.metadata_pb2 import MetadataRecord
from .brokers import broker_epoch_error
from .configs import with_partition_records
from .result import ControllerResult, refused


def decide_broker_file(image: MetadataImage, command: command_pb2.BrokerFileCommand) -> ControllerResult:
    """Replaces the settings of one broker."""
    error = broker_epoch_error(image, command.broker_id, command.broker_epoch)
    if error is not None:
        return refused(error.error_code, error.message)
    return _decide(image, str(command.broker_id), OF_A_BROKER, command.settings)


def decide_controller_file(image: MetadataImage, command: command_pb2.ControllerFileCommand) -> ControllerResult:
    """Replaces the settings of the controller that was active before."""
    return _decide(image, CONTROLLER_FILE_NAME, OF_A_CONTROLLER, command.settings)


def file_records(image: MetadataImage, file_name: str, settings: Mapping[str, str]) -> list[MetadataRecord]:
    """Returns the records that give one file these settings, and forget those of brokers that were unregistered."""
    stored = {name: entries for (kind, name), entries in image.configs.items() if kind == CONFIG_RESOURCE_FILE}
    present = {CONTROLLER_FILE_NAME, *map(str, image.brokers)}
    wanted = {name: entries for name, entries in stored.items() if name in present} | {file_name: settings}
    of_brokers = {name: entries for name, entries in wanted.items() if name != CONTROLLER_FILE_NAME and entries}
    wanted[CLUSTER_RESOURCE_NAME] = combined(wanted.values()) | _deleting_in_force(image, of_brokers)
    protections = expected_protections(stored.get(PROTECTIONS_NAME, {}), list(of_brokers.values()))
    wanted[PROTECTIONS_NAME] = dict.fromkeys(protections, "true")
    records = []
    for name in sorted(stored.keys() | wanted.keys()):
        old, new = stored.get(name, {}), wanted.get(name, {})
        changed = sorted(key for key in {*old, *new} if old.get(key) != new.get(key))
        records += [config_record(CONFIG_RESOURCE_FILE, name, key, new.get(key)) for key in changed]
    return records


def _deleting_in_force(image: MetadataImage, files: Mapping[str, Mapping[str, str]]) -> dict[str, str]:
    """Returns the safest values of the brokers' files.

    After a restore or a recovery, brokers have replicas before they have published anything. The first one to start
    must not delete what a later one would keep, so an unknown file counts as one that keeps everything.
    """
    level = image.metadata_version
    known = safest_of_files(list(files.values()), level)
    unknown = {broker_id for broker_id in image.brokers if str(image.node_of(broker_id)) not in files}
    if known and unknown and any(not unknown.isdisjoint(partition.replicas) for _, partition in image.partitions()):
        settings = deleting_settings_at(level)
        return safest_of_files([known, {name: settings[name].when_unknown for name in known}], level)
    return known


def _decide(
    image: MetadataImage, file_name: str, definition: ConfigDefinition, settings: Mapping[str, str]
) -> ControllerResult:
    texts = _checked(definition, settings, image.metadata_version)
    if texts is None:
        return refused(ErrorCode.INVALID_CONFIG, "the settings of the file are not valid")
    records = file_records(image, file_name, texts)
    return ControllerResult(with_partition_records(image, records) if records else (), CommandResponse())


def _checked(definition: ConfigDefinition, settings: Mapping[str, str], level: int) -> dict[str, str] | None:
    """Returns the entries in their usual spelling, or None if one of them is not valid."""
    if len(settings) > ENTRIES_MAX or any(len(name + text) > ENTRY_LENGTH_MAX for name, text in settings.items()):
        return None
    compared = {name: text for name, text in settings.items() if is_compared(name)}
    is_broker = definition is OF_A_BROKER
    deleting = safest_of_files([settings], level) if is_broker else {}
    if level < RECORDED_DECISIONS_VERSION:
        definition = _frozen_definition(BROKER_FILE_KEYS if is_broker else CONTROLLER_FILE_KEYS)
    others = {name: text for name, text in settings.items() if name not in compared and name not in deleting}
    try:
        return given_texts(definition, definition.resolve(others)) | deleting | compared
    except KafkaConfigurationError:  # its words may change between versions, and decisions must not
        return None


def _frozen_definition(keys: Mapping[str, ConfigKey]) -> ConfigDefinition:
    return ConfigDefinition(NodeConfigKey(name, key.parse, None, "") for name, key in keys.items())
