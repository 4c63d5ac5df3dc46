"""The controller's state, and `apply`, which decides a command and replays the resulting records.

It is total and deterministic: the same commands in the same order lead to the same state, records and responses.
journal_entry.py says which controllers run it. A command is rejected by a response, never by an exception. `apply`
reads no clock and uses no randomness of its own; each command brings its time and its seed. A decision takes effect as
a whole or not at all, because no state is changed in place.
"""

import logging
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Final

from google.protobuf.message import DecodeError

from ...base.invariant import InvariantError
from ...cluster.features import FIRST_METADATA_VERSION, METADATA_VERSION, RECORDED_DECISIONS_VERSION, UNKNOWN_FORMAT
from ...cluster.group_settings import Author
from ...cluster.history import History, Tenure
from ...cluster.image import MetadataImage, PartitionImage
from ...proto.command_pb2 import Command, CommandResponse
from ...proto.errors import ErrorCode
from ...proto.identifiers import NONE_ID, BrokerId, MetadataOffset, TopicId
from ...proto.metadata_pb2 import ControllerSnapshot, ControllerTenure, MetadataRecord, RememberedResponse
from ..raft.contract import WAY_OUT, StateError
from .activation import decide_allocate_producer_ids, decide_become_controller
from .alter_partition import decide_alter_partition
from .brokers import (
    decide_controlled_shutdown,
    decide_fence_brokers,
    decide_register_broker,
    decide_set_broker_maintenance,
    decide_unfence_broker,
    decide_unregister_broker,
)
from .configs import decide_incremental_alter_configs
from .election import decide_elect_leaders
from .features import decide_update_features
from .file_settings import decide_broker_file, decide_controller_file
from .limits import COMMAND_BYTES_MAX, REQUEST_ID_LENGTH_MAX
from .log_elections import decide_depose_leaders, decide_elect_by_logs
from .partitions import decide_create_partitions
from .reassignment import decide_alter_partition_reassignments, decide_complete_reassignments
from .remembered_responses import RememberedResponses
from .remote_logs import decide_claim_round, decide_commit_remote_log, decide_set_bucket_marker
from .replica_conflict import decide_replica_conflict
from .replica_failed import decide_replica_failed
from .result import ControllerResult, refused
from .security import (
    decide_alter_client_quotas,
    decide_alter_scram_credentials,
    decide_create_acls,
    decide_delete_acls,
    decide_replace_secret,
)
from .topics import decide_create_topics, decide_delete_topics

logger = logging.getLogger(__name__)

SNAPSHOT_FORMAT: Final = 1

_DECIDE: Final[dict[str, Callable[[MetadataImage, Command], ControllerResult]]] = {
    "become_controller": lambda image, command: decide_become_controller(
        image, command.become_controller, command.decision_version
    ),
    "register_broker": lambda image, command: decide_register_broker(image, command.register_broker),
    "broker_file": lambda image, command: decide_broker_file(image, command.broker_file),
    "controller_file": lambda image, command: decide_controller_file(image, command.controller_file),
    "fence_brokers": lambda image, command: decide_fence_brokers(image, command.fence_brokers),
    "unfence_broker": lambda image, command: decide_unfence_broker(image, command.unfence_broker),
    "controlled_shutdown": lambda image, command: decide_controlled_shutdown(image, command.controlled_shutdown),
    "unregister_broker": lambda image, command: decide_unregister_broker(image, command.unregister_broker),
    "create_topics": lambda image, command: decide_create_topics(image, command.create_topics, command.seed),
    "delete_topics": lambda image, command: decide_delete_topics(image, command.delete_topics),
    "create_partitions": lambda image, command: decide_create_partitions(
        image, command.create_partitions, command.seed
    ),
    "incremental_alter_configs": lambda image, command: decide_incremental_alter_configs(
        image, command.incremental_alter_configs, Author(command.principal, command.client_host)
    ),
    "alter_partition": lambda image, command: decide_alter_partition(image, command.alter_partition),
    "elect_leaders": lambda image, command: decide_elect_leaders(image, command.elect_leaders),
    "alter_partition_reassignments": lambda image, command: decide_alter_partition_reassignments(
        image, command.alter_partition_reassignments
    ),
    "replica_failed": lambda image, command: decide_replica_failed(image, command.replica_failed),
    "replica_conflict": lambda image, command: decide_replica_conflict(image, command.replica_conflict),
    "complete_reassignments": lambda image, command: decide_complete_reassignments(
        image, command.complete_reassignments
    ),
    "commit_remote_log": lambda image, command: decide_commit_remote_log(image, command.commit_remote_log),
    "claim_round": lambda image, command: decide_claim_round(image, command.claim_round),
    "set_bucket_marker": lambda image, command: decide_set_bucket_marker(image, command.set_bucket_marker),
    "elect_by_logs": lambda image, command: decide_elect_by_logs(image, command.elect_by_logs),
    "depose_leaders": lambda image, command: decide_depose_leaders(image, command.depose_leaders),
    "allocate_producer_ids": lambda image, command: decide_allocate_producer_ids(image, command.allocate_producer_ids),
    "create_acls": lambda image, command: decide_create_acls(image, command.create_acls),
    "delete_acls": lambda image, command: decide_delete_acls(image, command.delete_acls),
    "alter_scram_credentials": lambda image, command: decide_alter_scram_credentials(
        image, command.alter_scram_credentials
    ),
    "replace_secret": lambda image, command: decide_replace_secret(image, command.replace_secret),
    "alter_client_quotas": lambda image, command: decide_alter_client_quotas(image, command.alter_client_quotas),
    "set_broker_maintenance": lambda image, command: decide_set_broker_maintenance(
        image, command.set_broker_maintenance
    ),
    "update_features": lambda image, command: decide_update_features(image, command.update_features),
}


def require_known(version: int) -> None:
    """Checks that this controller supports a level of metadata.version.

    :raises StateError: this controller does not support this level of metadata.version, so its state would differ
    """
    if 0 < version < FIRST_METADATA_VERSION:
        raise StateError(f"the metadata {UNKNOWN_FORMAT}")
    if version > METADATA_VERSION:
        raise StateError(
            "the metadata was written by a newer version of Klamm; upgrade this controller to a version that supports "
            f"metadata.version {version} (this one supports up to {METADATA_VERSION})"
        )


@dataclass(frozen=True, slots=True)
class ControllerState:
    """The state after all commands so far."""

    image: MetadataImage
    responses: RememberedResponses
    last_time_ms: int  # the latest time of a command; never decreases
    decision_version: int = 0  # the highest level of metadata.version in a command so far
    history: History = field(default_factory=History)
    last_seed: int = 0
    """The random seed of the last command that was carried out, which identifies this state. It is 0 below level 37."""

    @classmethod
    def empty(cls) -> ControllerState:
        """Returns the state before the first command."""
        return cls(MetadataImage.empty(), RememberedResponses(), 0)

    def snapshot(self) -> bytes:
        """Returns the state as bytes, from which `restore` makes exactly the same state."""
        return ControllerSnapshot(
            format=SNAPSHOT_FORMAT,
            end_offset=self.image.end_offset,
            records=self.image.to_records(),
            responses=[
                RememberedResponse(request_id=request_id, response=response) for request_id, response in self.responses
            ],
            last_time_ms=self.last_time_ms,
            decision_version=self.decision_version,
            last_seed=self.last_seed,
            tenures=[ControllerTenure(**tenure._asdict()) for tenure in self.history.tenures],
        ).SerializeToString()

    @classmethod
    def restore(cls, data: bytes) -> ControllerState:
        """Restores the state from the bytes of `snapshot`.

        :raises StateError: the bytes are damaged, empty, or of a newer version (rule 25)
        """
        try:
            snapshot = ControllerSnapshot.FromString(data)
            if snapshot.format != SNAPSHOT_FORMAT:
                raise StateError(
                    f"the snapshot has format {snapshot.format}, but this version of Klamm reads format "
                    f"{SNAPSHOT_FORMAT}"
                )
            require_known(snapshot.decision_version)  # first, because the rest may be unknown to this version
            image = MetadataImage.empty().replay(snapshot.records, MetadataOffset(snapshot.end_offset))
        except (DecodeError, InvariantError, LookupError, ValueError) as error:
            raise StateError(f"the snapshot is damaged: {error}. {WAY_OUT}") from error
        responses = RememberedResponses.of((response.request_id, response.response) for response in snapshot.responses)
        tenures = tuple(
            Tenure(tenure.start_offset, tenure.controller_epoch, tenure.tenure_id) for tenure in snapshot.tenures
        )
        return cls(
            image, responses, snapshot.last_time_ms, snapshot.decision_version, History(tenures), snapshot.last_seed
        )


@dataclass(frozen=True, slots=True)
class Applied:
    """The result of a command. `records` are the last ones before `state.image.end_offset` in the metadata log."""

    state: ControllerState
    records: tuple[MetadataRecord, ...]
    response: CommandResponse


def apply(state: ControllerState, command: bytes) -> Applied:
    """Applies one command. Never raises."""
    if len(command) > COMMAND_BYTES_MAX:
        return _unchanged(
            state,
            refused(ErrorCode.INVALID_REQUEST, f"command of {len(command)} bytes; at most {COMMAND_BYTES_MAX}"),
        )
    try:
        parsed = Command.FromString(command)
    except DecodeError:
        return _unchanged(state, refused(ErrorCode.INVALID_REQUEST, "the bytes are not a command"))
    if parsed.decision_version > METADATA_VERSION:  # other controllers may decide it differently
        newer = replace(state, decision_version=parsed.decision_version)
        return _unchanged(newer, refused(ErrorCode.UNSUPPORTED_VERSION, "the command is of a newer version of Klamm"))
    remembered = state.responses.get(parsed.request_id) if parsed.request_id else None
    if remembered is not None:
        return Applied(state, (), CommandResponse.FromString(remembered))
    refusal = _refusal(state, parsed)
    if refusal is not None:
        # Not remembered, because the active controller may still carry out the same request.
        return _unchanged(state, refusal)
    return _carry_out(state, parsed)


def _refusal(state: ControllerState, command: Command) -> ControllerResult | None:
    """Returns the response if the command must be rejected without examining it."""
    kind = command.WhichOneof("command")
    if kind is None:
        return refused(ErrorCode.INVALID_REQUEST, "the command is empty")
    if len(command.request_id) > REQUEST_ID_LENGTH_MAX:
        return refused(ErrorCode.INVALID_REQUEST, f"a request id has at most {REQUEST_ID_LENGTH_MAX} bytes")
    if kind == "become_controller":
        return None
    image = state.image
    if image.controller_id is None:
        return refused(ErrorCode.NOT_CONTROLLER, "no controller has become active yet")
    if command.controller_epoch < image.controller_epoch:
        return refused(
            ErrorCode.NOT_CONTROLLER,
            f"controller epoch {command.controller_epoch} is over; it is {image.controller_epoch} now",
        )
    return None


def _carry_out(state: ControllerState, command: Command) -> Applied:
    kind = command.WhichOneof("command") or ""
    try:
        result = _DECIDE[kind](state.image, command)
        image = _replay(state.image, result.records) if result.records else state.image
    except MemoryError:
        raise  # another controller may have had enough memory, so the states would differ
    except Exception as error:
        if isinstance(error, _StoppingMemberError) and kind == "incremental_alter_configs":
            # The note of a restore raises leader epochs and keeps the ISRs, so it must wait for the shutdown. Changing
            # the ISRs here instead would need a new metadata.version: controllers of level 35 drop this command.
            return _unchanged(state, refused(ErrorCode.BROKER_NOT_AVAILABLE, "a broker of the topic is shutting down"))
        # This is the only place that catches everything, because a bug in a decision must not stop the quorum. If the
        # journal holds this command, raising would stop the log on all controllers for good.
        logger.exception("command_failed command=%s end_offset=%d", kind, state.image.end_offset)
        return _unchanged(state, refused(ErrorCode.UNKNOWN_SERVER_ERROR, f"{kind} failed; see the controllers' logs"))
    response = _completed(image, result.response)
    return Applied(advanced(state, command, image, response), result.records, response)


def advanced(
    state: ControllerState, command: Command, image: MetadataImage, response: CommandResponse
) -> ControllerState:
    """Returns the state after a command that has led to this image and this response. It runs no rule."""
    responses = state.responses
    if command.request_id and response.error_code != ErrorCode.NOT_CONTROLLER:
        responses = responses.with_response(command.request_id, response.SerializeToString(deterministic=True))
    last_time_ms = max(state.last_time_ms, command.time_ms)
    version = max(state.decision_version, command.decision_version)
    history = state.history
    if image.controller_epoch != state.image.controller_epoch:
        history = history.with_tenure(Tenure(state.image.end_offset, image.controller_epoch, command.seed))
    last_seed = command.seed if image.metadata_version >= RECORDED_DECISIONS_VERSION else 0
    return ControllerState(image, responses, last_time_ms, version, history, last_seed)


def _replay(image: MetadataImage, records: tuple[MetadataRecord, ...]) -> MetadataImage:
    """Returns the image after the records. First checks them against the rules of replication.

    :raises InvariantError: they break one.
    """
    after = image.replay(records, MetadataOffset(image.end_offset + len(records)))
    # The records of a topic follow one another, so the topic is looked up only once.
    topic_id_bytes = b""
    topic = None
    previous_topic = None
    for record in records:
        if not record.HasField("partition"):
            continue
        change = record.partition
        if change.topic_id != topic_id_bytes:
            topic_id_bytes = change.topic_id
            topic_id = TopicId(bytes=topic_id_bytes)
            topic = after.topic_by_id(topic_id)
            previous_topic = image.topic_by_id(topic_id)
        if topic is None:
            raise InvariantError(f"topic {TopicId(bytes=topic_id_bytes)} changed and removed by one command")
        partition = topic.partitions[change.partition]
        partition.check()
        if previous_topic is not None and change.partition < len(previous_topic.partitions):
            partition.check_follows(previous_topic.partitions[change.partition])
        _check_isr(after, partition)
    return after


class _StoppingMemberError(InvariantError):
    """A changed partition has a broker in its ISR whose controlled shutdown has not reached it yet."""


def _check_isr(image: MetadataImage, partition: PartitionImage) -> None:
    """Checks rule 7: after a change, the ISR has only active brokers, or a leader in shutdown that is alone."""
    for member in partition.isr:
        if not image.is_active(member) and not _leaves_alone(image, partition, member):
            broker = image.brokers.get(member)
            kind = InvariantError if broker is None or broker.fenced else _StoppingMemberError
            raise kind(f"broker {member} is in the ISR and not active: {partition}")


def _leaves_alone(image: MetadataImage, partition: PartitionImage, member: BrokerId) -> bool:
    broker = image.brokers.get(member)
    return broker is not None and not broker.fenced and partition.isr == (partition.leader,)


def _unchanged(state: ControllerState, result: ControllerResult) -> Applied:
    return Applied(state, (), _completed(state.image, result.response))


def _completed(image: MetadataImage, response: CommandResponse) -> CommandResponse:
    response.metadata_end_offset = image.end_offset
    if response.error_code == ErrorCode.NOT_CONTROLLER:
        response.active_controller_id = NONE_ID if image.controller_id is None else image.controller_id
    return response
