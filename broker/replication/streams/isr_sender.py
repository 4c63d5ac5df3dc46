"""Sends the leaders' ISR proposals to the controllers as AlterPartition, and applies the responses (KIP-497).

A leader must not apply a new ISR before the metadata that precedes it. For example, a higher min.insync.replicas may
have been committed just before the ISR shrank. With the new ISR and the old minimum, the leader could move the high
watermark past a replica that the controllers may still elect (KIP-966). So a successful response that is ahead of this
broker's metadata is ignored. The same change arrives with the metadata a moment later.
"""

import logging
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple, cast

from ....base.clock import Clock
from ....proto.command_pb2 import (
    AlterPartitionCommand,
    AlterPartitionEntry,
    AlterPartitionOutcome,
    BrokerState,
    Command,
    CommandResponse,
)
from ....proto.errors import ErrorCode
from ....proto.identifiers import NONE_ID, BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch
from ....proto.metadata_pb2 import RECOVERED
from ..rules.isr import IsrProposal, IsrResult, Verdict

if TYPE_CHECKING:
    from ..leader_replica import LeaderReplica, PartitionKey
    from ..partition import Partition

logger = logging.getLogger(__name__)


class IsrChange(NamedTuple):
    """A proposed ISR, and the leader that proposes it."""

    leader: LeaderReplica
    proposal: IsrProposal


class IsrChanges:
    """Builds AlterPartition commands for a `CommandSender`, and handles their responses."""

    def __init__(
        self,
        broker_id: BrokerId,
        partitions: Mapping[PartitionKey, Partition],
        clock: Clock,
        metadata_end_offset: Callable[[], int],
    ) -> None:
        """Creates the builder. `metadata_end_offset` returns how far this broker has applied the metadata log."""
        self._broker_id = broker_id
        self._partitions = partitions
        self._clock = clock
        self._metadata_end_offset = metadata_end_offset

    def _leads(self, leader: LeaderReplica) -> bool:
        partition = self._partitions.get(leader.key)
        return partition is not None and partition.leader is leader

    def build(self, changes: Sequence[IsrChange], broker_epoch: BrokerEpoch) -> tuple[Command, list[object]]:
        """Returns the command and the changes in it. Proposals that became obsolete while they waited are left out."""
        alter = AlterPartitionCommand(broker_id=self._broker_id, broker_epoch=broker_epoch)
        asked: list[object] = []
        for change in changes:
            leader, proposal = change
            if leader.state.isr.pending is not proposal or not self._leads(leader):
                continue
            alter.partitions.append(self._entry(leader.key, proposal, broker_epoch))
            asked.append(change)
            logger.debug(  # the leader logs the change itself
                "isr_change_proposed partition=%s epoch=%d partition_epoch=%d isr=%s",
                leader,
                proposal.leader_epoch,
                proposal.partition_epoch,
                sorted(proposal.isr),
            )
        return Command(alter_partition=alter), asked

    def _entry(self, key: PartitionKey, proposal: IsrProposal, broker_epoch: BrokerEpoch) -> AlterPartitionEntry:
        topic_id, number = key
        epochs: dict[BrokerId, BrokerEpoch | None] = {self._broker_id: broker_epoch, **dict(proposal.broker_epochs)}
        return AlterPartitionEntry(
            topic_id=topic_id,
            partition=number,
            leader_epoch=proposal.leader_epoch,
            partition_epoch=proposal.partition_epoch,
            new_isr=[
                BrokerState(broker_id=member, broker_epoch=NONE_ID if epoch is None else epoch)
                for member, epoch in sorted(epochs.items())
            ],
            leader_recovery_state=RECOVERED,
        )

    def answered(self, asked: list[object], response: CommandResponse) -> list[IsrChange]:
        outcomes = {(outcome.topic_id, outcome.partition): outcome for outcome in response.alter_partition.partitions}
        ahead = response.metadata_end_offset > self._metadata_end_offset()
        again = []
        for change in cast("list[IsrChange]", asked):
            outcome = outcomes.get(change.leader.key)
            if ahead and outcome is not None and outcome.error_code == ErrorCode.NONE:
                continue
            verdict = self._take(change, outcome)
            if verdict is Verdict.RETRY:
                again.append(change)
        return again

    def _take(self, change: IsrChange, outcome: AlterPartitionOutcome | None) -> Verdict:
        leader, proposal = change
        response = IsrResult(ErrorCode.UNKNOWN_SERVER_ERROR) if outcome is None else _response_of(outcome)
        effects, verdict = leader.state.alter_partition_answered(proposal, response, self._clock.monotonic_ms())
        logger.log(
            logging.DEBUG if response.error is ErrorCode.NONE else logging.INFO,
            "isr_change_answered partition=%s epoch=%d isr=%s error=%s verdict=%s",
            leader,
            proposal.leader_epoch,
            sorted(leader.state.isr.committed),
            response.error.name,
            verdict.name,
        )
        if self._leads(leader):
            leader.carry_out(effects)
        return verdict


def _response_of(outcome: AlterPartitionOutcome) -> IsrResult:
    error = ErrorCode.of(outcome.error_code)
    if error is not ErrorCode.NONE:
        return IsrResult(error)
    return IsrResult(
        error,
        LeaderEpoch(outcome.leader_epoch),
        PartitionEpoch(outcome.partition_epoch),
        frozenset(BrokerId(member) for member in outcome.isr),
    )
