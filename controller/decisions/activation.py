"""The first command of a controller that becomes active, and the assignment of producer id blocks (KIP-730)."""

import re
from typing import Final

from ...cluster.image import MetadataImage
from ...cluster.records import cluster_record, controller_change_record, producer_ids_record
from ...proto import command_pb2
from ...proto.command_pb2 import CommandResponse
from ...proto.errors import ErrorCode
from ...proto.identifiers import BrokerEpoch, BrokerId, ControllerEpoch, NodeId, ProducerId
from ...proto.metadata_pb2 import MetadataRecord
from .brokers import broker_epoch_error
from .limits import PRODUCER_ID_BLOCK_SIZE
from .result import ControllerResult, refused
from .security import SECRET_BYTES, decide_credential, secret_record

_CLUSTER_ID: Final = re.compile(r"[A-Za-z0-9_-]{22}")
_PRODUCER_ID_END: Final = 2**63 - 1
_PRODUCER_ID_RANGE: Final = 2**32


def decide_become_controller(
    image: MetadataImage, command: command_pb2.BecomeControllerCommand, version: int
) -> ControllerResult:
    """Replaces the controller of a lower epoch. The same controller may send this twice.

    The first controller of a new cluster also sets its id and its metadata.version, and adds its first users (KIP-900).
    That of a restored cluster gives it a new secret.
    """
    if command.controller_id < 0:
        return refused(ErrorCode.INVALID_REQUEST, f"controller id {command.controller_id} is below 0")
    if command.controller_epoch == image.controller_epoch and command.controller_id == image.controller_id:
        return ControllerResult((), CommandResponse())
    if command.controller_epoch <= image.controller_epoch:
        return refused(
            ErrorCode.NOT_CONTROLLER,
            f"controller {image.controller_id} is active under epoch {image.controller_epoch}",
        )
    records: list[MetadataRecord] = []
    if image.cluster_id is None:
        if not _CLUSTER_ID.fullmatch(command.proposed_cluster_id):
            return refused(
                ErrorCode.INVALID_REQUEST, "the first controller proposes a cluster id of 22 base64 characters"
            )
        changes = map(decide_credential, command.first_users)
        users = [change for change in changes if isinstance(change, MetadataRecord)]
        secret = command.proposed_secret if users and len(command.proposed_secret) == SECRET_BYTES else b""
        records += [cluster_record(command.proposed_cluster_id, secret=secret, metadata_version=version), *users]
    elif image.scram_credentials and not image.secret and len(command.proposed_secret) == SECRET_BYTES:
        records.append(secret_record(image, command.proposed_secret))
    records.append(controller_change_record(NodeId(command.controller_id), ControllerEpoch(command.controller_epoch)))
    return ControllerResult(tuple(records), CommandResponse())


def first_producer_id(random_number: int) -> int:
    """Returns where a cluster begins to count, so that no batch that is copied from another one has one of its ids
    (rule 48).

    Kafka counts from 0. The ids stay below 2**53, up to which JavaScript's numbers are exact.
    """
    return (1 + random_number % (2**53 // _PRODUCER_ID_RANGE - 1)) * _PRODUCER_ID_RANGE


def decide_allocate_producer_ids(
    image: MetadataImage, command: command_pb2.AllocateProducerIdsCommand
) -> ControllerResult:
    """Assigns the next block of producer ids to a broker. No id is ever assigned twice."""
    error = broker_epoch_error(image, command.broker_id, command.broker_epoch)
    if error is not None:
        return refused(error.error_code, error.message)
    start: int = image.next_producer_id
    if start < _PRODUCER_ID_RANGE:
        start = max(start, command.first_producer_id)
    if start > _PRODUCER_ID_END - PRODUCER_ID_BLOCK_SIZE:
        return refused(ErrorCode.UNKNOWN_SERVER_ERROR, "every producer id has been given away")
    record = producer_ids_record(
        BrokerId(command.broker_id), BrokerEpoch(command.broker_epoch), ProducerId(start + PRODUCER_ID_BLOCK_SIZE)
    )
    result = command_pb2.AllocateProducerIdsResult(producer_id_start=start, producer_id_len=PRODUCER_ID_BLOCK_SIZE)
    return ControllerResult((record,), CommandResponse(allocate_producer_ids=result))
