"""Decides for one partition without a leader: elect the best log now, or wait, and for whom (rule 37, KIP-966).

A replica is *presumed complete* if it is in the ELR, and nothing shows that it lacks records: neither a high watermark,
nor a record that it has appended as leader, unless a power failure explains that. While some replica has not answered,
the best log among the others is elected

    if one of them is presumed complete     after `grace_ms`, because a restarted broker cannot see every loss
    else, if all may have lost power     after `timeout_ms`
    else, if a missing one is in the ELR never, unless somebody asks for an unclean election
    else, if no holder has answered      likewise; see best_log.py for holders
    else                                 after `timeout_ms`

A broker that had not synced all that it acknowledged leaves the ELR when it comes back from a power failure, so one
that never comes back stays there. That is why its place in the ELR counts for nothing if those that were in sync with
it have lost power.

The time counts from the last replica that answered. All replicas with the elected log go straight into the ISR. A
partition whose leader was deposed has been going on without the brokers that are down, and does not wait for them.
"""

from collections.abc import Callable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from enum import Enum
from typing import Final, NamedTuple

from ...cluster.partition import PartitionImage
from ...proto.identifiers import BrokerId
from ..decisions.election import LiveBrokers
from .best_log import Logs, best_log, is_overruled, relevant_parts
from .described_log import DescribedLog

GRACE_MS: Final = 5_000
TIMEOUT_MS: Final = 300_000
GRACES_WHILE_STARTING: Final = 2
"""A broker that is in touch with the controller is about to answer, so it gets this many times the grace."""


class Reason(Enum):
    """Why a partition waits."""

    GRACE = "grace"
    NONE_COMPLETE = "no replica is presumed complete"
    BETTER_LOG_AWAY = "a missing replica has committed records that the others may lack"
    NO_RECORDS = "every replica has lost its log"
    CONFLICT = "the logs contradict each other"


class Wait(NamedTuple):
    """No leader yet."""

    reason: Reason
    brokers: tuple[BrokerId, ...] = ()  # for whom it waits
    limit_ms: int | None = None  # None: until something changes


class Choice(NamedTuple):
    """The result of an election; see `LogElection` in command.proto."""

    isr: tuple[BrokerId, ...]  # the leader first
    uncompared: tuple[BrokerId, ...] = ()
    conflicting: tuple[BrokerId, ...] = ()
    has_complete_replica: bool = True
    is_unclean: bool = False
    short: tuple[BrokerId, ...] = ()  # holders that lack records of the elected log, and are not presumed complete


@dataclass(slots=True)
class Leaderless:
    """A partition without a leader, and all that the election depends on."""

    partition: PartitionImage
    live: LiveBrokers
    logs: Logs  # of the active replicas that have answered
    waited_ms: int
    away: Logs  # of replicas that have answered, and are not active
    failed: AbstractSet[BrokerId] = frozenset()  # their logs cannot be written to
    shunned: AbstractSet[int] = frozenset()  # lead only if no replica with the same log can
    unclean_starts: AbstractSet[BrokerId] = frozenset()  # have lost power, or may lack records for another reason
    lost_power: AbstractSet[BrokerId] = frozenset()  # and were in sync when the ELR's brokers were last heard from
    successors: Sequence[BrokerId] = ()  # those that the last leader must give way to
    is_alive: Callable[[BrokerId], bool] = lambda _: False
    may_be_unclean: bool = False
    grace_ms: int = GRACE_MS
    timeout_ms: int = TIMEOUT_MS

    @property
    def last_leader_lost_power(self) -> bool:
        """True if the last leader has all that it committed, but may lack later records that it appended.

        Followers copy records before their leader has synced them. After an unclean start, a broker is still eligible
        only if it had synced all that it acknowledged.
        """
        partition = self.partition
        last = partition.last_known_leader
        return (
            last is not None
            and last in self.unclean_starts
            and last in partition.eligible_leader_replicas
            and self.live.has_restarted(last, partition)
        )

    def decide(self) -> Choice | Wait:
        """Elects, or says what to wait for."""
        awaited = self._awaited()
        if awaited and self.waited_ms < (grace_ms := self._grace_ms(awaited)):
            return Wait(Reason.GRACE, awaited, grace_ms)
        choice = self.choose()
        if isinstance(choice, Wait) or choice.has_complete_replica or choice.is_unclean:
            return choice
        # A replica that is leaving may have the only complete log, and reports that after its restart.
        awaited = self._awaited(even_leaving=True)
        if not awaited or self.waited_ms >= self.timeout_ms or self.partition.evidence.is_deposed:
            return choice
        return Wait(Reason.NONE_COMPLETE, awaited, self.timeout_ms)

    def choose(self) -> Choice | Wait:
        """Decides like `decide`, as if all time limits had passed."""
        partition = self.partition
        logs = relevant_parts(partition, self._candidates())
        best = self._best(logs) if logs else None
        if best is None:
            return self._unclean_or(Wait(Reason.CONFLICT, self._awaited()) if logs else self._wait_for_holders())
        for replica, log in relevant_parts(partition, self.away).items():
            if log.high_watermark > best.agrees_until(log) and replica not in partition.conflicting_replicas:
                return self._unclean_or(Wait(Reason.BETTER_LOG_AWAY, (replica,)))
        agreed = {
            replica: log.log_end_offset if log.tip == best.tip else best.agrees_until(log)
            for replica, log in logs.items()
        }
        committed = max(
            max(min(log.high_watermark, agreed[replica]), log.missing_up_to) for replica, log in logs.items()
        )
        complete = [replica for replica in partition.eligible_leader_replicas if agreed.get(replica, -1) >= committed]
        last = partition.last_known_leader
        should_have_best = best.last_epoch == partition.last_led_epoch and not self.last_leader_lost_power
        if last in complete and should_have_best and agreed[last] < best.log_end_offset:
            complete.remove(last)
        if not complete and not partition.evidence.is_deposed:
            wait = self._wait_for_holders()
            is_away = wait.reason is Reason.BETTER_LOG_AWAY and not self._may_all_have_lost_power()
            if is_away or (self.may_be_unclean and self._awaited()):
                return self._unclean_or(wait)
        isr = self._in_sync([replica for replica, log in logs.items() if log.tip == best.tip])
        if len(isr) == len(partition.replicas):
            return Choice(isr, has_complete_replica=bool(complete))
        return Choice(
            isr,
            uncompared=tuple(replica for replica in partition.replicas if replica not in self.logs),
            conflicting=self._conflicting(isr),
            has_complete_replica=bool(complete),
            short=tuple(
                replica
                for replica in logs
                if partition.is_holder(replica) and replica not in complete and agreed[replica] < best.log_end_offset
            ),
        )

    # --- waiting ---------------------------------------------------------------------------------------------

    def _awaited(self, *, even_leaving: bool = False) -> tuple[BrokerId, ...]:
        """Returns the replicas that may still have something to say."""
        partition = self.partition
        return tuple(
            replica
            for replica in partition.replicas
            if replica not in self.logs
            and replica in self.live.broker_epochs
            and (even_leaving or replica not in self.live.leaving)
            and (replica not in partition.empty_replicas or self.is_alive(replica))
        )

    def _grace_ms(self, awaited: Sequence[BrokerId]) -> int:
        if any(map(self.is_alive, awaited)):
            return GRACES_WHILE_STARTING * self.grace_ms
        # The others are expected only after a restart. If one that may lead has kept running, they have just died.
        partition = self.partition
        running = (replica for replica in self.logs if not self.live.has_restarted(replica, partition))
        if partition.evidence.is_deposed or any(
            self.may_be_unclean or partition.is_holder(replica) for replica in running
        ):
            return 0
        return self.grace_ms

    def _may_all_have_lost_power(self) -> bool:
        """Returns True if a replica that was in sync is back from a power failure, and the ELR is silent."""
        partition = self.partition
        live = self.live
        if not live.active.union(live.shut_down, self.away).isdisjoint(partition.eligible_leader_replicas):
            return False
        return any(partition.is_holder(replica) or replica in self.lost_power for replica in self._candidates())

    def _wait_for_holders(self) -> Wait:
        partition = self.partition
        missing = tuple(replica for replica in partition.eligible_leader_replicas if replica not in self.logs)
        if not missing and not any(map(partition.is_holder, self.logs)):
            missing = partition.evidence.last_known_elr
        return Wait(Reason.BETTER_LOG_AWAY, missing) if missing else Wait(Reason.NO_RECORDS, self._awaited())

    def _unclean_or(self, wait: Wait) -> Choice | Wait:
        """Elects the log with the most committed records if a loss is allowed, or else returns `wait`."""
        partition = self.partition
        is_coming = any(
            replica in self.live.active and replica not in self.logs for replica in partition.eligible_leader_replicas
        )
        if not self.may_be_unclean or not self.logs or is_coming:
            return wait
        logs = relevant_parts(partition, self.logs)
        best = best_log(partition, logs) or max(
            logs.values(), key=lambda log: (log.high_watermark, log.newest_epoch, log.log_end_offset)
        )
        isr = self._in_sync([replica for replica, log in logs.items() if log.tip == best.tip])
        return Choice(isr[:1], has_complete_replica=False, is_unclean=True)

    # --- choosing --------------------------------------------------------------------------------------------

    def _candidates(self) -> Logs:
        partition = self.partition
        presumed = [replica for replica, log in self.logs.items() if log.is_presumed]
        if not (partition.empty_replicas or partition.conflicting_replicas or self.successors or presumed):
            return self.logs
        ignored = {
            replica
            for replica in partition.empty_replicas
            if replica in self.logs and not self.logs[replica].log_end_offset
        }
        if not partition.evidence.is_deposed:  # that conflict was decided, and stands
            ignored.update(partition.conflicting_replicas)
        ignored.update(replica for replica, log in self.logs.items() if self._gives_way(replica, log))
        if presumed:
            known = self.logs.keys() - ignored - self.failed - set(presumed)
            ignored.update(replica for replica in presumed if any(self._stands_in(other, replica) for other in known))
        return {replica: log for replica, log in self.logs.items() if replica not in ignored}

    def _stands_in(self, replica: BrokerId, presumed: BrokerId) -> bool:
        """Returns True if nothing committed is lost by electing this replica, and not a log that may be another
        partition's.
        """
        partition = self.partition
        log = self.logs[replica]
        committed = max(max(log.high_watermark, log.missing_up_to) for log in self.logs.values())
        is_complete = replica in partition.eligible_leader_replicas and log.log_end_offset >= committed
        return (is_complete and not partition.evidence.is_unconfirmed) or log.contains(self.logs[presumed])

    def _gives_way(self, replica: BrokerId, log: DescribedLog) -> bool:
        """Returns True if the leader was deposed in favour of a replica that has all the committed records of this log.

        Either the followers cannot reach this replica, or the other one keeps older records that it has refused to
        delete.
        """
        partition = self.partition
        return partition.evidence.is_deposed and any(
            other.agrees_until(log) >= log.high_watermark
            for successor, other in self.logs.items()
            if (successor in self.successors and replica == partition.last_known_leader)
            or (
                successor in partition.conflicting_replicas
                and successor in partition.eligible_leader_replicas
                and other.log_start_offset < log.log_start_offset
            )
        )

    def _best(self, logs: Logs) -> DescribedLog | None:
        partition = self.partition
        best = best_log(partition, logs)
        if best is None and partition.evidence.is_deposed and partition.last_known_leader is not None:
            return logs.get(partition.last_known_leader)  # it leads on, and the conflict stands
        return best

    def _in_sync(self, best: Sequence[BrokerId]) -> tuple[BrokerId, ...]:
        """Returns the new ISR, with the leader first.

        The logs in `best` differ only in records that are not committed.
        """
        partition = self.partition
        logs = self.logs
        usable = [replica for replica in best if replica not in self.failed] or best
        tips = {logs[replica].tip for replica in usable}
        if len(tips) > 1:
            kept = [replica for replica in usable if not is_overruled(partition, replica, logs[replica])] or usable
            tip = max(logs[replica].tip for replica in kept)
            usable = [replica for replica in usable if logs[replica].tip == tip]
        # A replica that missed a deletion of records must not bring them back.
        start = min((logs[replica].log_start_offset for replica in usable if partition.is_holder(replica)), default=0)
        start = max(start, *(logs[replica].deleted_below for replica in usable))  # a holder may be an old copy
        isr = sorted(
            usable,
            key=lambda replica: (
                logs[replica].log_start_offset < start,
                replica in self.shunned,
                partition.replicas.index(replica),
            ),
        )
        return tuple(isr[:1] if isr[0] in self.failed else isr)

    def _conflicting(self, isr: Sequence[BrokerId]) -> tuple[BrokerId, ...]:
        """Returns the replicas that must not follow the new leader, because they would lose what is or may be
        committed.
        """
        partition = self.partition
        elected = self.logs[isr[0]]
        is_reconsidered = partition.evidence.is_deposed and isr[0] != partition.last_known_leader
        relevant: Mapping[BrokerId, DescribedLog] = relevant_parts(partition, self.logs)

        def conflicts(replica: BrokerId) -> bool:
            log = relevant.get(replica)
            if replica in partition.conflicting_replicas and (log is None or not is_reconsidered):
                return True
            if log is None:
                return False
            may_be_committed = partition.evidence.is_unconfirmed and replica in partition.uncompared_replicas
            return elected.agrees_until(log) < (log.log_end_offset if may_be_committed else log.high_watermark)

        return tuple(replica for replica in partition.replicas if replica not in isr and conflicts(replica))
