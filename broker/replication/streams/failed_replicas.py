"""ReplicaFailed: asks the controllers to take a replica whose log failed out of the ISR, and its leadership away.

If only its disk is full, a leader stays in the ISR, and leads on unless another broker has space. If its log directory
is offline, it gives up the leadership even if no other replica can take it.
"""

import logging
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple, cast, override

from ....proto.command_pb2 import Command, CommandResponse, ReplicaFailedCommand
from ....proto.errors import ErrorCode
from ....proto.identifiers import BrokerEpoch, BrokerId, LeaderEpoch

if TYPE_CHECKING:
    from ..leader_replica import PartitionKey
    from ..partition import Partition

logger = logging.getLogger(__name__)


_ASK_AGAIN: Final = frozenset({ErrorCode.NOT_CONTROLLER, ErrorCode.UNKNOWN_SERVER_ERROR})


class MissingReplica(NamedTuple):
    """A replica that was assigned to this broker, and that has no log.

    A value: each attempt reports it, and equal reports are sent once.
    """

    name: str
    key: PartitionKey
    leader_epoch: LeaderEpoch
    is_offline: bool = False  # its log may be in a directory that has failed or is missing
    is_lost: bool = False  # its disk is gone, and it must begin with an empty log (rule 46)
    even_if_last: bool = False  # the operator says so

    @override
    def __str__(self) -> str:
        return self.name


type FailingReplica = Partition | MissingReplica


class _Asked(NamedTuple):
    replica: FailingReplica
    leader_epoch: LeaderEpoch
    disk_full: bool


class FailedReplicas:
    """The kind of command that gives replicas up."""

    def __init__(self, broker_id: BrokerId, full_brokers: Callable[[], frozenset[BrokerId]]) -> None:
        self._broker_id = broker_id
        self._full_brokers = full_brokers

    def build(self, replicas: Sequence[FailingReplica], broker_epoch: BrokerEpoch) -> tuple[Command, list[object]]:
        failed = ReplicaFailedCommand(
            broker_id=self._broker_id, broker_epoch=broker_epoch, full_brokers=sorted(self._full_brokers())
        )
        asked: list[object] = []
        for replica in replicas:
            if isinstance(replica, MissingReplica) or replica.failing or replica.epoch_state.offers_role:
                disk_full = not isinstance(replica, MissingReplica) and replica.only_lacks_space
                leader_epoch = replica.leader_epoch or LeaderEpoch(0)
                topic_id, number = replica.key
                entry = failed.partitions.add(
                    topic_id=topic_id, partition=number, leader_epoch=leader_epoch, disk_full=disk_full
                )
                entry.offline = replica.is_offline
                if isinstance(replica, MissingReplica) and replica.is_lost:
                    entry.log_lost = True
                    entry.even_if_last_copy = replica.even_if_last
                asked.append(_Asked(replica, leader_epoch, disk_full))
        return Command(replica_failed=failed), asked

    def answered(self, asked: list[object], response: CommandResponse) -> list[FailingReplica]:
        outcomes = {
            (outcome.topic_id, outcome.partition): ErrorCode.of(outcome.error_code)
            for outcome in response.replica_failed.partitions
        }
        again: list[FailingReplica] = []
        for replica, leader_epoch, disk_full in cast("list[_Asked]", asked):
            error = outcomes.get(replica.key, ErrorCode.UNKNOWN_SERVER_ERROR)
            if disk_full and not isinstance(replica, MissingReplica):
                logger.info("replica_without_space partition=%s epoch=%d error=%s", replica, leader_epoch, error.name)
                if error in _ASK_AGAIN:
                    again.append(replica)
                else:
                    replica.stop_offering_role()
                continue
            logger.warning("replica_given_up partition=%s epoch=%d error=%s", replica, leader_epoch, error.name)
            if isinstance(replica, MissingReplica):
                continue  # it is tried again for as long as there is no folder
            if error is ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE:
                if replica.leader_epoch == leader_epoch and not replica.resume():  # nobody else can lead
                    again.append(replica)
            elif error in _ASK_AGAIN:
                again.append(replica)
            # Else the metadata that ends this leadership, or this partition, is on its way: what is known of the
            # log's state stays known until then.
        return again
