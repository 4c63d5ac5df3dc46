"""`klamm-checkpoint`: what Kafka's four checkpoint files hold, and a little more, with a checksum (rule 40).

It has one line for each log: topic, partition, topic id, and the numbers of `CheckedLog`.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from ....node.process.file_system import FileSystem
from ....proto.identifiers import LeaderEpoch, Offset, TopicId, TopicPartition, topic_id_of
from ..errors import CorruptFileError
from ..formats.checked_file import read_checked, with_checksum
from ..formats.epoch_cache import EpochEntry
from ..formats.state_file import StateVersion

CHECKED_CHECKPOINT: Final = "klamm-checkpoint"
_VERSION: Final = "0"


class LogFacts(NamedTuple):
    """What Kafka's files do not say of a log."""

    topic_id: TopicId
    missing_up_to: Offset  # see `CheckpointedLog`
    latest_epoch: EpochEntry | None
    state_version: StateVersion


class CheckedLog(NamedTuple):
    """One line."""

    log_start_offset: Offset
    recovery_point: Offset
    high_watermark: Offset
    cleaned_to: Offset
    facts: LogFacts


def encode_checked_checkpoint(logs: Iterable[tuple[TopicPartition, int, int, int, int, LogFacts]]) -> bytes:
    """Returns the bytes of the file. Each log has its name, and the fields of `CheckedLog`."""
    lines = [_VERSION]
    for (topic, partition), start, recovery_point, high_watermark, cleaned_to, facts in logs:
        epoch, epoch_start = facts.latest_epoch or (-1, -1)
        generation, cleaned_by = facts.state_version
        lines.append(
            f"{topic} {partition} {facts.topic_id.hex} {start} {recovery_point} {high_watermark} {cleaned_to} "
            f"{facts.missing_up_to} {epoch} {epoch_start} {generation} {cleaned_by}"
        )
    return with_checksum(("\n".join(lines) + "\n").encode())


def read_checked_checkpoint(file_system: FileSystem, folder: str) -> dict[TopicPartition, CheckedLog]:
    """Reads what the checkpoint says about each log.

    :raises FileNotFoundError, CorruptFileError, OSError: as `read_checked`.
    """
    path = f"{folder}/{CHECKED_CHECKPOINT}"
    logs = {}
    try:
        version, *lines = read_checked(file_system, path).decode().splitlines()
        if version != _VERSION:
            raise CorruptFileError(f"{path} has version {version[:20]!r}; only {_VERSION} is known")
        for line in lines:
            topic, partition, text, *numbers = line.split(" ")
            *offsets, generation, cleaned_by = map(int, numbers)
            start, recovery_point, high_watermark, cleaned_to, missing, epoch, epoch_start = map(Offset, offsets)
            topic_id = topic_id_of(bytes.fromhex(text))
            latest_epoch = None if epoch < 0 else EpochEntry(LeaderEpoch(epoch), epoch_start)
            facts = LogFacts(topic_id, missing, latest_epoch, StateVersion(generation, cleaned_by))
            log = CheckedLog(start, recovery_point, high_watermark, cleaned_to, facts)
            logs[TopicPartition(topic, int(partition))] = log
    except ValueError as error:
        raise CorruptFileError(f"{path} has another format") from error
    return logs
