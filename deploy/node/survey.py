"""Finds the data folders that configuration files name, and reads them for `klamm recover`.

A *report* is what was read on one machine, as text that can be copied to another.
"""

import base64
import sys
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from google.protobuf.message import DecodeError

from ...broker.groups.offsets_topic import offsets_topic_config
from ...broker.log.errors import DirectoryFailedError, LogDirectoryError
from ...broker.log.folder.meta_properties import MetaProperties, read_meta_properties
from ...broker.log.folder.survey import survey_logs
from ...broker.membership.metadata_store import read_newest_copy, read_position
from ...broker.settings.config import BROKER_DEFINITION, BrokerConfig
from ...broker.transactions.coordinator import transactions_topic_config
from ...controller.config import CONTROLLER_DEFINITION, METADATA_LOG_DIR, ControllerConfig
from ...controller.raft.contract import DataFolderError
from ...controller.raft.durable_files import DurableFiles
from ...controller.raft.quorum_folder import new_directory_id, read_marker
from ...controller.raft.voters import Voter
from ...controller.recovery.folders import ControllerFolder
from ...controller.recovery.plan import RecoveryError
from ...node.process.file_system import FileSystem
from ...node.settings.config_file import read_properties
from ...proto.metadata_pb2 import ControllerSnapshot, MetadataRecord
from ...proto.recovery_pb2 import BrokerSurvey, InternalTopic, LogSurvey, Survey
from .config import CombinedConfig

REPORT_BYTES_MAX: Final = 1 << 30
_REPORT_BEGIN: Final = "-----BEGIN KLAMM RECOVERY REPORT-----"
_REPORT_END: Final = "-----END KLAMM RECOVERY REPORT-----"


def load_roles(path: Path) -> tuple[BrokerConfig | None, ControllerConfig | None]:
    """Reads the file of a broker, a controller or a combined node.

    :raises KafkaConfigurationError: it is not valid
    """
    properties = read_properties(path)
    roles = {role.strip() for role in properties.get("process.roles", "").split(",") if role.strip()}
    is_controller = "controller" in roles if roles else METADATA_LOG_DIR.name in properties
    of_brokers = BROKER_DEFINITION.keys.keys() - CONTROLLER_DEFINITION.keys.keys()
    is_broker = "broker" in roles if roles else not is_controller or not of_brokers.isdisjoint(properties)
    if is_broker and is_controller:
        both = CombinedConfig.load(path)
        return both.broker, both.controller
    return (BrokerConfig.load(path), None) if is_broker else (None, ControllerConfig.load(path))


def survey_brokers(config: BrokerConfig, file_system: FileSystem) -> Iterator[BrokerSurvey]:
    """Yields the folders of a broker and of its workers, if they have data.

    :raises LogDirectoryError: one is damaged, or another broker's
    """
    internal = (offsets_topic_config(config.groups), transactions_topic_config(config.transactions))
    for broker in (config, *map(config.of_worker, config.worker_ids)):
        folders = _marked_folders(broker, file_system)
        if not folders:
            continue
        first = next(iter(folders.values()))
        present = {properties.directory_id for properties in folders.values()}
        missing = {path for own in folders.values() for sibling, path in own.siblings if sibling not in present}
        for path in sorted(missing):
            print(f"Warning: the log directory {path} of broker {broker.node_id} is missing.", file=sys.stderr)
        # In this order: a broker that runs has noted a position before it creates the logs for it.
        copy = read_newest_copy(file_system, folders)
        logs = _survey_logs(file_system, folders)
        positions = filter(None, (read_position(file_system, folder) for folder in folders))
        position = max(positions, key=lambda position: position.end_offset, default=None)
        is_own = position is not None and position.cluster_id == first.cluster_id
        yield BrokerSurvey(
            broker_id=broker.node_id,
            worker_of=broker.worker_of,
            cluster_id=first.cluster_id or "",
            log_dir_id=(first.broker_directory_id or first.directory_id).bytes,
            lacks_log_dir=bool(missing),
            position=position if is_own else None,
            copy=copy if is_own else None,
            logs=logs,
            internal_topics=[
                InternalTopic(name=topic.name, partition_count=topic.partition_count, configs=topic.configs)
                for topic in internal
            ],
            checks_acls=config.authorization.enabled,
        )


def _marked_folders(config: BrokerConfig, file_system: FileSystem) -> dict[str, MetaProperties]:
    """Returns the log directories that have data, by path. Those on failed disks are left out, if there are others."""
    marked = dict[str, MetaProperties]()
    failure = None
    for folder in map(str, config.log_dirs):
        try:
            properties = read_meta_properties(file_system, folder)
        except (OSError, DirectoryFailedError) as error:
            failure = error
            continue
        if properties is None or properties.properties.cluster_id is None:
            continue
        own = marked[folder] = properties.properties
        if own.node_id != config.node_id:
            raise LogDirectoryError(f"{folder} has the data of broker {own.node_id}, not of {config.node_id}")
        if len({properties.cluster_id for properties in marked.values()}) > 1:
            raise LogDirectoryError(f"{folder} has the data of another cluster than {next(iter(marked))}")
    if failure is not None and not marked:
        raise failure
    return marked


def _survey_logs(file_system: FileSystem, folders: Iterable[str]) -> list[LogSurvey]:
    """Reads the logs of a broker. A log that two directories have counts once, with the higher numbers."""
    logs: dict[tuple[str, bytes, int], LogSurvey] = {}
    for log in (log for folder in folders for log in survey_logs(file_system, folder)):
        first = logs.setdefault((log.topic, log.topic_id, log.partition), log)
        first.last_leader_epoch = max(first.last_leader_epoch, log.last_leader_epoch)
        first.last_producer_id = max(first.last_producer_id, log.last_producer_id)
    return list(logs.values())


def controller_folder(config: ControllerConfig, disk: DurableFiles) -> ControllerFolder:
    """Returns the folder of a controller. It stays one of the first voters, or one that has joined later."""
    path = config.metadata_log_dir
    address = config.voters.get(config.node_id, config.listen)
    try:
        marker = read_marker(disk, path)
    except DataFolderError:
        marker = None
    has_joined = config.node_id not in config.voters or (marker is not None and bool(marker.directory_id))
    if has_joined:
        own = config.listen if len(config.voters) == 1 else address
        directory_id = (marker.directory_id if marker else b"") or new_directory_id()
        return ControllerFolder(disk, path, config.quorum_id, Voter(config.node_id, directory_id, *own), ())
    first_voters = marker.voters if marker is not None and marker.follows_log else tuple(sorted(config.voters))
    return ControllerFolder(disk, path, config.quorum_id, Voter(config.node_id, b"", *address), first_voters)


def encode_report(survey: Survey) -> str:
    """Returns the text of a report, without the signing secret, which a recovered cluster can draw again.

    Secret settings stay, because without them the brokers would go back to the keys and passwords in their files.
    """
    report = Survey()
    report.CopyFrom(survey)
    for broker in report.brokers:
        _remove_signing_secret(broker.copy.records)
    for controller in report.controllers:
        snapshot = ControllerSnapshot.FromString(controller.state)
        _remove_signing_secret(snapshot.records)
        controller.state = snapshot.SerializeToString()
    return f"{_REPORT_BEGIN}\n{base64.encodebytes(zlib.compress(report.SerializeToString())).decode()}{_REPORT_END}\n"


def _remove_signing_secret(records: Iterable[MetadataRecord]) -> None:
    for record in records:
        if record.HasField("cluster"):
            record.cluster.ClearField("secret")


def read_report(path: Path) -> Survey:
    """Reads one report or several, and ignores other lines.

    :raises RecoveryError: one is damaged, or there is none
    """
    with path.open("rb") as file:
        text = file.read(REPORT_BYTES_MAX).decode(errors="replace")
    survey = Survey()
    parts = text.split(_REPORT_BEGIN)[1:] or [""]
    try:
        for part in parts:
            decompressor = zlib.decompressobj()
            packed = base64.b64decode(part.partition(_REPORT_END)[0])
            survey.MergeFromString(decompressor.decompress(packed, REPORT_BYTES_MAX // len(parts)))
            if not decompressor.eof:  # its checksum is at the end
                raise ValueError("it is truncated")
    except ValueError, zlib.error, DecodeError:
        message = f"{path} is no report, or is damaged; create it again with `klamm recover --save-report`"
        raise RecoveryError(message) from None
    return survey
