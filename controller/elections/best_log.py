"""Finds the log that has every committed record which any of the given logs has (rule 37).

A log that contains another one is at least as good. Of two logs that diverge, at most one has committed records past
that point, unless a leader has lacked committed records before. The higher epoch alone does not tell which: as in
figure 8 of the Raft paper, a leader commits records of an old epoch without writing one of its own, while a stale
replica holds a record of an epoch in between. So each side is judged by all the logs that share its records:

    1. a high watermark past the point proves that its records are committed
    2. a *holder* had every committed record when it left the ISR: it is in the ELR, or was until it restarted uncleanly
    3. a holder that is still in the ELR counts for more than one that has restarted uncleanly
    4. the side that knows the newer leader epoch, even one without records, has had the later leader

If these contradict each other, or prove too little, there is no best log.
"""

from collections.abc import Mapping
from typing import NamedTuple

from ...cluster.partition import NO_LEADER_EPOCH, PartitionImage
from ...proto.identifiers import BrokerId
from .described_log import DescribedLog

type Logs = Mapping[BrokerId, DescribedLog]


class _Side(NamedTuple):
    """What is known of the records that one log has past the point where it diverges from another."""

    is_committed: bool
    holders: int
    has_eligible: bool  # one of the holders is in the ELR
    last_epoch: int  # of its records
    newest_epoch: int


def relevant_parts(partition: PartitionImage, logs: Logs) -> Logs:
    """Returns the logs without records that are known not to be committed, or that an unclean election discarded."""
    uncommitted = partition.evidence.uncommitted_leader_epoch
    if uncommitted != NO_LEADER_EPOCH:
        logs = {replica: log.before_epoch(uncommitted) for replica, log in logs.items()}
    unclean = partition.unclean_leader_epoch
    if unclean == NO_LEADER_EPOCH:
        return logs
    # Only a log that knows the epoch of that election, or a later one, shows where it has truncated the history.
    truncations = [log.start_of(unclean) for log in logs.values() if log.newest_epoch >= unclean]
    return {
        replica: log.truncated(min(truncations, default=log.log_end_offset))._replace(high_watermark=0, missing_up_to=0)
        if is_overruled(partition, replica, log)
        else log
        for replica, log in logs.items()
    }


def is_overruled(partition: PartitionImage, replica: BrokerId, log: DescribedLog) -> bool:
    """Returns True if this log may be from before the last unclean election, so its high watermark proves nothing."""
    return log.newest_epoch < partition.unclean_leader_epoch and not partition.is_holder(replica)


def best_log(partition: PartitionImage, logs: Logs) -> DescribedLog | None:
    """Returns the best of these logs, which are the `relevant_parts`; None if that cannot be determined."""
    # Of equal logs, the one that has deleted the least shows best where it differs from others.
    by_start = sorted(logs.values(), key=lambda log: -log.log_start_offset)
    distinct = list({log.tip: log for log in by_start}.values())
    if len(distinct) == 1:
        return distinct[0]
    branches = [log for log in distinct if not any(other is not log and other.contains(log) for other in distinct)]
    for log in branches:
        if all(other is log or _prevails(partition, logs, log, other) for other in branches):
            return log
    return None


def _prevails(partition: PartitionImage, logs: Logs, log: DescribedLog, other: DescribedLog) -> bool:
    """Returns True if the records of `other` past the point of divergence are not committed."""
    offset = log.agrees_until(other)
    ours, theirs = _side(partition, logs, log, other), _side(partition, logs, other, log)
    if theirs.is_committed:
        return False
    if ours.is_committed:
        # A later leader that lacked our records has written theirs, and may have committed them too.
        has_records = other.log_end_offset > offset
        return not (has_records and theirs.holders and theirs.last_epoch > ours.newest_epoch)
    is_newer = ours.newest_epoch > theirs.newest_epoch
    if ours.holders and theirs.holders:
        # A holder that has restarted uncleanly may be an old copy, with an epoch that was overwritten since.
        return is_newer if ours.has_eligible == theirs.has_eligible else ours.has_eligible
    if ours.holders:
        # Alone, a holder that has restarted uncleanly may be an old copy.
        return is_newer or ours.has_eligible or ours.holders > 1
    # No holder has either. If one of them is complete, neither is committed.
    return is_newer and not theirs.holders and any(replica in logs for replica in partition.eligible_leader_replicas)


def _side(partition: PartitionImage, logs: Logs, log: DescribedLog, rival: DescribedLog) -> _Side:
    offset = log.agrees_until(rival)

    def is_witness(witness: DescribedLog) -> bool:
        # A log that has compacted or deleted the records in dispute seems to agree with both. Its end tells its side.
        agreed = witness.agrees_until(log)
        is_nearer = witness.tip != rival.tip and agreed > offset and agreed >= witness.agrees_until(rival)
        return is_nearer and (log.contains(witness) or not rival.contains(witness))

    witnesses = {replica: witness for replica, witness in logs.items() if witness.tip == log.tip or is_witness(witness)}
    return _Side(
        is_committed=any(witness.high_watermark > offset for witness in witnesses.values()),
        holders=sum(map(partition.is_holder, witnesses)),
        has_eligible=any(replica in witnesses for replica in partition.eligible_leader_replicas),
        last_epoch=log.last_epoch,
        newest_epoch=max(witness.newest_epoch for witness in witnesses.values()),
    )
