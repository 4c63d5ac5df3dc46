"""Stores the cluster-wide settings that nodes have in their files (cluster/settings/cluster_wide.py).

The metadata have those of each registered broker, those of the active controller, and the combination that is in force.
A change of that affects partitions in the same way as one of the dynamic default.
"""

from __future__ import annotations

from collections.abc import Mapping

from ...cluster.image import MetadataImage
from ...cluster.records import CLUSTER_RESOURCE_NAME, CONFIG_RESOURCE_FILE, CONTROLLER_FILE_NAME, config_record
from ...cluster.settings.cluster_wide import OF_A_BROKER, OF_A_CONTROLLER, combined, given_texts
from ...cluster.settings.node_config import ConfigDefinition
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
    wanted[CLUSTER_RESOURCE_NAME] = combined(wanted.values())
    records = []
    for name in sorted(stored.keys() | wanted.keys()):
        old, new = stored.get(name, {}), wanted.get(name, {})
        changed = sorted(key for key in {*old, *new} if old.get(key) != new.get(key))
        records += [config_record(CONFIG_RESOURCE_FILE, name, key, new.get(key)) for key in changed]
    return records


def _decide(
    image: MetadataImage, file_name: str, definition: ConfigDefinition, settings: Mapping[str, str]
) -> ControllerResult:
    try:
        texts = given_texts(definition, definition.resolve(dict(settings)))
    except KafkaConfigurationError:  # its words may change between versions, and decisions must not
        return refused(ErrorCode.INVALID_CONFIG, "the settings of the file are not valid")
    records = file_records(image, file_name, texts)
    return ControllerResult(with_partition_records(image, records) if records else (), CommandResponse())
