"""The kinds of problems (problems.proto): their public names, how urgent they are, and which ones are faults.

Severity is not health. A fault makes `klamm status` fail, which forbids the next restart. The severity says how soon a
person must act. A node sends both with each problem, so only the node that reports a kind has to know it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from .problems_pb2 import Problem, ProblemKind, ProblemTraits
from .severity import Severity as Severity
from .turns import in_turns

CRITICAL: Final = Severity.CRITICAL
WARNING: Final = Severity.WARNING
INFO: Final = Severity.INFO


class Urgency(NamedTuple):
    """What an operator is told with each problem of a kind."""

    severity: Severity
    section: str
    """The section that says what to do, as a path below docs/."""
    is_of_cluster: bool = False
    """True if any controller may report it, so that it is not about the controller that does."""

    @property
    def page(self) -> str:
        """The section as a path in the repository."""
        return f"docs/{self.section}"


_FAULTS: Final = {
    ProblemKind.UNKNOWN_PROBLEM: Urgency(WARNING, "operations/troubleshooting.md#what-the-status-says"),
    ProblemKind.DAMAGED: Urgency(WARNING, "internals/durability.md#damaged-records-are-repaired"),
    ProblemKind.UNREPAIRABLE: Urgency(CRITICAL, "internals/durability.md#damaged-records-are-repaired"),
    ProblemKind.CONFLICT: Urgency(CRITICAL, "internals/durability.md#records-that-were-set-aside"),
    ProblemKind.ELECTION_WAITS: Urgency(CRITICAL, "internals/durability.md#the-best-log-leads", is_of_cluster=True),
    ProblemKind.LEADER_UNREACHABLE: Urgency(WARNING, "reference/problems.md#a-link-is-broken"),
    ProblemKind.CLOCK_OFF: Urgency(WARNING, "internals/durability.md#wrong-clocks", is_of_cluster=True),
    ProblemKind.CONTROLLERS_BEHIND: Urgency(CRITICAL, "operations/disaster-recovery.md#recover-lost-controllers"),
    ProblemKind.FILE_DAMAGED: Urgency(WARNING, "internals/durability.md#wrong-or-stale-files"),
    ProblemKind.LOG_FAILED: Urgency(WARNING, "operations/disks.md#a-broken-disk"),
    ProblemKind.LOG_DIR_FAILED: Urgency(WARNING, "operations/disks.md#a-disk-that-fails-or-is-full"),
    ProblemKind.DELAYED_RECORDS_WAIT: Urgency(WARNING, "internals/durability.md#what-the-status-says"),
    ProblemKind.BUCKET_UNAVAILABLE: Urgency(WARNING, "reference/problems.md#problems-with-the-bucket"),
    ProblemKind.BUCKET_DAMAGED: Urgency(CRITICAL, "reference/problems.md#objects-are-missing-or-damaged"),
    ProblemKind.UPLOADS_BEHIND: Urgency(WARNING, "reference/problems.md#problems-with-the-bucket"),
    ProblemKind.BACKUP_BEHIND: Urgency(WARNING, "reference/problems.md#the-backup-is-held-back"),
    ProblemKind.BUCKET_AHEAD: Urgency(CRITICAL, "reference/problems.md#the-bucket-is-ahead-of-the-cluster"),
    ProblemKind.SWEEP_FAILS: Urgency(WARNING, "reference/problems.md#old-objects-are-not-deleted"),
    ProblemKind.LINK_BROKEN: Urgency(WARNING, "reference/problems.md#a-link-is-broken"),
    ProblemKind.SECURITY_WEAKENED: Urgency(CRITICAL, "reference/problems.md#a-broker-has-become-less-secure"),
    ProblemKind.CERTIFICATE_EXPIRED: Urgency(CRITICAL, "reference/problems.md#a-certificate-expires"),
    ProblemKind.TOKEN_KEYS_MISSING: Urgency(WARNING, "reference/problems.md#no-token-can-log-in"),
    ProblemKind.COPY_BEHIND: Urgency(WARNING, "operations/standby.md#monitor-the-standby"),
    ProblemKind.LOG_OUTDATED: Urgency(WARNING, "internals/durability.md#compaction-waits-for-every-replica"),
    ProblemKind.COMPACTION_BEHIND: Urgency(WARNING, "reference/problems.md#compaction-falls-behind"),
    ProblemKind.DISK_IS_FULL: Urgency(CRITICAL, "operations/disks.md#a-full-disk"),
    ProblemKind.RECORDS_MISSING: Urgency(WARNING, "internals/durability.md#a-log-that-has-lost-its-end"),
    ProblemKind.RECORDS_LOST: Urgency(CRITICAL, "internals/durability.md#a-log-that-has-lost-its-end"),
    ProblemKind.SETTINGS_REJECTED: Urgency(WARNING, "operations/dynamic-settings.md"),
    ProblemKind.TASK_FAILED: Urgency(WARNING, "reference/problems.md#a-background-task-has-failed"),
}
_NOTICES: Final = {
    ProblemKind.SET_ASIDE: Urgency(WARNING, "internals/durability.md#records-that-were-set-aside"),
    ProblemKind.SETTINGS_LOST: Urgency(
        WARNING, "operations/disaster-recovery.md#recover-lost-controllers", is_of_cluster=True
    ),
    ProblemKind.RETENTION_DIFFERS: Urgency(WARNING, "reference/problems.md#the-nodes-disagree-about-deleting"),
    ProblemKind.SECURITY_DIFFERS: Urgency(WARNING, "reference/problems.md#the-nodes-disagree-about-access"),
    ProblemKind.CERTIFICATE_EXPIRES: Urgency(WARNING, "reference/problems.md#a-certificate-expires"),
    ProblemKind.CERTIFICATE_NOT_RENEWED: Urgency(WARNING, "reference/problems.md#a-certificate-expires"),
    ProblemKind.SINGLE_CONTROLLER: Urgency(INFO, "operations/upgrades.md#add-or-remove-a-controller"),
    ProblemKind.GROUP_STALLED: Urgency(WARNING, "reference/problems.md#a-group-or-a-queue-stands-still"),
    ProblemKind.LAG_GROWS: Urgency(WARNING, "reference/problems.md#a-group-or-a-queue-falls-behind"),
    ProblemKind.TRANSACTION_HANGS: Urgency(WARNING, "reference/problems.md#a-transaction-hangs"),
    ProblemKind.CLIENT_LIMIT_NEAR: Urgency(WARNING, "reference/problems.md#a-broker-is-near-a-limit"),
    ProblemKind.ACCESS_CLOSED: Urgency(
        WARNING, "operations/disaster-recovery.md#recover-lost-controllers", is_of_cluster=True
    ),
    ProblemKind.RECORDS_IN_DOUBT: Urgency(WARNING, "internals/durability.md#the-best-log-leads", is_of_cluster=True),
    ProblemKind.DISK_FILLS_UP: Urgency(WARNING, "operations/disks.md#a-full-disk"),
    ProblemKind.NODE_STALLS: Urgency(WARNING, "operations/disks.md#a-slow-disk"),
    ProblemKind.FEW_DESCRIPTORS: Urgency(WARNING, "reference/problems.md#a-node-runs-out-of-file-descriptors"),
    ProblemKind.ISR_UNSTABLE: Urgency(WARNING, "reference/problems.md#followers-fall-out-of-sync"),
    ProblemKind.RECORDS_KEPT: Urgency(INFO, "internals/durability.md#wrong-clocks"),
    ProblemKind.COMPACTION_WAITS: Urgency(INFO, "internals/durability.md#compaction-waits-for-every-replica"),
    ProblemKind.DEAD_LETTERS_WAIT: Urgency(WARNING, "use/queues.md#see-what-is-waiting"),
    ProblemKind.DEAD_LETTER_TOPIC_UNFIT: Urgency(WARNING, "reference/problems.md#a-dead-letter-topic-is-unfit"),
    ProblemKind.JOBS_EXPIRE: Urgency(WARNING, "use/queues.md#jobs-that-retention-deletes"),
    ProblemKind.HISTORY_PINNED: Urgency(INFO, "internals/durability.md#what-the-status-says"),
    ProblemKind.OPEN_TO_CLIENTS: Urgency(INFO, "security/index.md#set-up-tls-and-passwords"),
    ProblemKind.OPEN_TO_NODES: Urgency(INFO, "security/index.md#nodes-with-certificates"),
    ProblemKind.MANY_PRODUCERS: Urgency(WARNING, "security/memory.md#remembered-producers"),
    ProblemKind.SYNCS_OFF: Urgency(INFO, "reference/problems.md#syncs-are-turned-off"),
    ProblemKind.UPGRADE_NOT_FINALIZED: Urgency(INFO, "operations/upgrades.md#finalize-the-upgrade", is_of_cluster=True),
}
_EVENTS: Final = {
    ProblemKind.REPAIRED: Urgency(WARNING, "internals/durability.md#damaged-records-are-repaired"),
    ProblemKind.FILE_REBUILT: Urgency(INFO, "internals/durability.md#wrong-or-stale-files"),
    ProblemKind.LOG_SHORTENED: Urgency(INFO, "internals/durability.md#a-log-that-has-lost-its-end"),
    ProblemKind.BEST_LOG_ELECTED: Urgency(INFO, "internals/durability.md#the-best-log-leads", is_of_cluster=True),
    ProblemKind.UNCLEAN_ELECTION: Urgency(CRITICAL, "internals/durability.md#the-best-log-leads", is_of_cluster=True),
    ProblemKind.JOBS_DELETED: Urgency(CRITICAL, "use/queues.md#jobs-that-retention-deletes"),
    ProblemKind.SET_ASIDE_DROPPED: Urgency(INFO, "internals/durability.md#records-that-were-set-aside"),
    ProblemKind.RECORDS_GIVEN_UP: Urgency(INFO, "internals/durability.md#damaged-records-are-repaired"),
}
URGENCIES: Final = {**_FAULTS, **_NOTICES, **_EVENTS}
EVENT_KINDS: Final = frozenset({*_EVENTS, ProblemKind.SET_ASIDE})
"""They are over when they are reported. Setting records aside is an event, and a check also finds them later."""


def is_fault(kind: int) -> bool:
    """Returns True if this version declares the kind as a fault. For another node's problem, read its `traits`."""
    return kind in _FAULTS


def declared_traits(kind: ProblemKind.ValueType) -> ProblemTraits:
    """Returns what a node sends with each problem of a kind."""
    urgency = URGENCIES[kind]
    return ProblemTraits(
        name=kind_name(kind),
        is_fault=is_fault(kind),
        severity=urgency.severity.value,
        page=urgency.page,
        is_of_cluster=urgency.is_of_cluster,
    )


def severity_of(problem: Problem) -> Severity:
    """Returns the severity of a problem. One that only a newer version knows counts as a warning."""
    try:
        return Severity(problem.traits.severity)
    except ValueError:
        return WARNING


def by_importance(problems: Iterable[Problem]) -> list[Problem]:
    """Orders problems for a bounded list: faults first, and then so that no kind, group or topic hides the others."""
    by_severity = sorted(problems, key=lambda problem: severity_of(problem).rank)
    in_order = in_turns(by_severity, "kind", "group_id", "topic")
    return sorted(in_order, key=lambda problem: not problem.traits.is_fault)


def kind_name(kind: ProblemKind.ValueType) -> str:
    """Returns the name of a kind in JSON and in the labels of metrics, such as "damaged"."""
    return ProblemKind.Name(kind).lower()


def retention_warnings(queue: str, deleted: int, *, is_expiring: bool) -> list[str]:
    """Returns the sentences of JOBS_EXPIRE, which the status, `klamm queues` and the console share."""
    warnings = []
    if deleted:
        warnings.append(f"The queue {queue!r} has lost jobs that were deleted before they were done: {deleted} so far.")
    if is_expiring:
        warnings.append(
            f"The oldest job of {queue!r} has reached half of its topic's retention.bytes, or of its retention.ms if "
            "`klamm queues setup` has not marked the topic. Add workers, or raise that limit."
        )
    return warnings
