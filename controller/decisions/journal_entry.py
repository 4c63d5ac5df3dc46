"""Writes and replays the entries of the controllers' journal (proto/journal.proto).

From metadata.version 37 on, an entry holds a decision: the records and the response of one command. Replaying it runs
no rule, so an upgrade cannot change what has happened. Below that level an entry is the command itself, and every
controller decides it.
"""

import zlib
from typing import Final, NamedTuple

from google.protobuf.message import DecodeError

from ...cluster.features import METADATA_VERSION, RECORDED_DECISIONS_VERSION
from ...proto.command_pb2 import Command
from ...proto.identifiers import MetadataOffset
from ...proto.journal_pb2 import Decision, JournalEntry
from .state import Applied, ControllerState, advanced, apply, require_known

_COMPRESSION_LEVEL: Final = 1
"""The fastest one, because a partition whose leader has failed waits for this."""


class Replayed(NamedTuple):
    """The effect of one entry."""

    command: Command  # for the audit trail; it may lack its arguments
    applied: Applied


def holds_decisions(state: ControllerState, command: Command) -> bool:
    """Returns True if the journal takes the decision about this command, and False if it takes the command itself."""
    is_new_cluster = state.image.cluster_id is None
    level = command.decision_version if is_new_cluster else state.image.metadata_version
    return level >= RECORDED_DECISIONS_VERSION


def encode_decision(before: ControllerState, command: Command, applied: Applied) -> bytes:
    """Returns the entry for a command that was decided against `before`."""
    # The command's arguments stay out, because those of a refused one may hold a password.
    header = Command(
        request_id=command.request_id,
        time_ms=command.time_ms,
        seed=command.seed,
        decision_version=command.decision_version,
        principal=command.principal,
        client_host=command.client_host,
    )
    if kind := command.WhichOneof("command"):
        getattr(header, kind).SetInParent()
    decision = Decision(
        previous_seed=before.last_seed,
        header=header,
        is_carried_out=applied.state is not before,
        records=applied.records,
        response=applied.response,
    )
    return JournalEntry(
        decision_version=max(before.decision_version, command.decision_version),
        decision=zlib.compress(decision.SerializeToString(deterministic=True), _COMPRESSION_LEVEL),
    ).SerializeToString()


def replay_entry(state: ControllerState, entry: bytes) -> Replayed | None:
    """Returns the effect of a committed entry, or None if the entry is outdated and every controller skips it.

    A decision is outdated if it was made against another state, as happens if Raft has lost the one before it. A
    command is outdated if the finalization of level 37 has overtaken it.

    :raises StateError: the entry is of a level that this version does not support
    """
    try:
        envelope = JournalEntry.FromString(entry)
    except DecodeError:
        envelope = JournalEntry()
    if envelope.decision_version > METADATA_VERSION:
        require_known(envelope.decision_version)
    if envelope.decision and envelope.decision_version >= RECORDED_DECISIONS_VERSION:
        return _replay_decision(state, Decision.FromString(zlib.decompress(envelope.decision)))
    if state.image.metadata_version >= RECORDED_DECISIONS_VERSION:
        return None
    applied = apply(state, entry)
    require_known(applied.state.decision_version)
    return Replayed(Command.FromString(entry) if applied.records else Command(), applied)


def _replay_decision(state: ControllerState, decision: Decision) -> Replayed | None:
    if decision.previous_seed != state.last_seed:
        return None
    records = tuple(decision.records)
    if decision.is_carried_out:
        image = state.image
        if records:
            image = image.replay(records, MetadataOffset(image.end_offset + len(records)))
        state = advanced(state, decision.header, image, decision.response)
    return Replayed(decision.header, Applied(state, records, decision.response))
