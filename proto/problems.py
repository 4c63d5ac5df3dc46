"""The kinds of problems (problems.proto): their public names, how urgent they are, and which ones are faults.

Severity is not health. A fault makes `klamm status` fail, which forbids the next restart. The severity says how soon a
person must act, and the status, the console and the alerts all take it from the table here.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from .problems_pb2 import ProblemKind
from .severity import Severity as Severity

FIRST_NOTICE: Final = 32
"""Kinds with a lower number are faults, also those that only a newer version of Klamm knows."""
FIRST_EVENT: Final = 64

CRITICAL: Final = Severity.CRITICAL
WARNING: Final = Severity.WARNING
INFO: Final = Severity.INFO


class Urgency(NamedTuple):
    """What an operator is told with each problem of a kind."""

    severity: Severity
    section: str
    """The section that says what to do, as a path below docs/."""

    @property
    def page(self) -> str:
        """The section as a path in the repository."""
        return f"docs/{self.section}"


URGENCIES: Final = {
    ProblemKind.UNKNOWN_PROBLEM: Urgency(WARNING, "operations/troubleshooting.md#what-the-status-says"),
    # Faults
    ProblemKind.DAMAGED: Urgency(WARNING, "internals/durability.md#damaged-records-are-repaired"),
    ProblemKind.UNREPAIRABLE: Urgency(CRITICAL, "internals/durability.md#damaged-records-are-repaired"),
    ProblemKind.CONFLICT: Urgency(CRITICAL, "internals/durability.md#records-that-were-set-aside"),
    ProblemKind.ELECTION_WAITS: Urgency(CRITICAL, "internals/durability.md#the-best-log-leads"),
    ProblemKind.LEADER_UNREACHABLE: Urgency(WARNING, "reference/problems.md#a-link-is-broken"),
    ProblemKind.CLOCK_OFF: Urgency(WARNING, "internals/durability.md#wrong-clocks"),
    ProblemKind.CONTROLLERS_BEHIND: Urgency(CRITICAL, "operations/lost-controllers.md#recover-lost-controllers"),
    ProblemKind.FILE_DAMAGED: Urgency(WARNING, "internals/durability.md#wrong-or-stale-files"),
    ProblemKind.LOG_FAILED: Urgency(WARNING, "operations/disks.md#a-broken-disk"),
    ProblemKind.LOG_DIR_FAILED: Urgency(WARNING, "operations/disks.md#a-disk-that-fails-or-is-full"),
    ProblemKind.DELAYED_RECORDS_WAIT: Urgency(WARNING, "internals/durability.md#what-the-status-says"),
    ProblemKind.BUCKET_UNAVAILABLE: Urgency(WARNING, "reference/problems.md#problems-with-the-bucket"),
    ProblemKind.BUCKET_DAMAGED: Urgency(CRITICAL, "reference/problems.md#objects-are-missing-or-damaged"),
    ProblemKind.UPLOADS_BEHIND: Urgency(WARNING, "reference/problems.md#problems-with-the-bucket"),
    ProblemKind.BACKUP_BEHIND: Urgency(WARNING, "reference/problems.md#the-backup-is-held-back"),
    ProblemKind.LINK_BROKEN: Urgency(WARNING, "reference/problems.md#a-link-is-broken"),
    ProblemKind.SECURITY_WEAKENED: Urgency(CRITICAL, "reference/problems.md#a-broker-has-become-less-secure"),
    ProblemKind.CERTIFICATE_EXPIRED: Urgency(CRITICAL, "reference/problems.md#a-certificate-expires"),
    ProblemKind.COPY_BEHIND: Urgency(WARNING, "operations/standby.md#monitor-the-standby"),
    ProblemKind.LOG_OUTDATED: Urgency(WARNING, "internals/durability.md#compaction-waits-for-every-replica"),
    ProblemKind.COMPACTION_BEHIND: Urgency(WARNING, "reference/problems.md#compaction-falls-behind"),
    ProblemKind.DISK_IS_FULL: Urgency(CRITICAL, "operations/disks.md#a-full-disk"),
    ProblemKind.RECORDS_MISSING: Urgency(WARNING, "internals/durability.md#a-log-that-has-lost-its-end"),
    ProblemKind.RECORDS_LOST: Urgency(CRITICAL, "internals/durability.md#a-log-that-has-lost-its-end"),
    ProblemKind.SETTINGS_REJECTED: Urgency(WARNING, "operations/dynamic-settings.md"),
    ProblemKind.TASK_FAILED: Urgency(WARNING, "reference/problems.md#a-background-task-has-failed"),
    # Notices
    ProblemKind.SET_ASIDE: Urgency(WARNING, "internals/durability.md#records-that-were-set-aside"),
    ProblemKind.SETTINGS_LOST: Urgency(WARNING, "operations/lost-controllers.md#recover-lost-controllers"),
    ProblemKind.RETENTION_DIFFERS: Urgency(WARNING, "reference/problems.md#the-nodes-disagree-about-deleting"),
    ProblemKind.SECURITY_DIFFERS: Urgency(WARNING, "reference/problems.md#the-nodes-disagree-about-access"),
    ProblemKind.CERTIFICATE_EXPIRES: Urgency(WARNING, "reference/problems.md#a-certificate-expires"),
    ProblemKind.CERTIFICATE_NOT_RENEWED: Urgency(WARNING, "reference/problems.md#a-certificate-expires"),
    ProblemKind.SINGLE_CONTROLLER: Urgency(INFO, "operations/controllers.md#add-or-remove-a-controller"),
    ProblemKind.GROUP_STALLED: Urgency(WARNING, "reference/problems.md#a-group-or-a-queue-stands-still"),
    ProblemKind.LAG_GROWS: Urgency(WARNING, "reference/problems.md#a-group-or-a-queue-falls-behind"),
    ProblemKind.TRANSACTION_HANGS: Urgency(WARNING, "reference/problems.md#a-transaction-hangs"),
    ProblemKind.CLIENT_LIMIT_NEAR: Urgency(WARNING, "reference/problems.md#a-broker-is-near-a-limit"),
    ProblemKind.ACCESS_CLOSED: Urgency(WARNING, "operations/lost-controllers.md#recover-lost-controllers"),
    ProblemKind.RECORDS_IN_DOUBT: Urgency(WARNING, "internals/durability.md#the-best-log-leads"),
    ProblemKind.DISK_FILLS_UP: Urgency(WARNING, "operations/disks.md#a-full-disk"),
    ProblemKind.NODE_STALLS: Urgency(WARNING, "operations/disks.md#a-slow-disk"),
    ProblemKind.FEW_DESCRIPTORS: Urgency(WARNING, "reference/problems.md#a-node-runs-out-of-file-descriptors"),
    ProblemKind.ISR_UNSTABLE: Urgency(WARNING, "reference/problems.md#followers-fall-out-of-sync"),
    ProblemKind.RECORDS_KEPT: Urgency(INFO, "internals/durability.md#wrong-clocks"),
    ProblemKind.COMPACTION_WAITS: Urgency(INFO, "internals/durability.md#compaction-waits-for-every-replica"),
    ProblemKind.DEAD_LETTERS_WAIT: Urgency(WARNING, "operations/queues.md#see-what-is-waiting"),
    ProblemKind.DEAD_LETTER_TOPIC_UNFIT: Urgency(WARNING, "reference/problems.md#a-dead-letter-topic-is-unfit"),
    ProblemKind.JOBS_EXPIRE: Urgency(WARNING, "operations/queues.md#jobs-that-retention-deletes"),
    ProblemKind.HISTORY_PINNED: Urgency(INFO, "internals/durability.md#what-the-status-says"),
    ProblemKind.OPEN_TO_CLIENTS: Urgency(INFO, "security/client-logins.md#set-up-tls-and-passwords"),
    ProblemKind.OPEN_TO_NODES: Urgency(INFO, "security/index.md#nodes-with-certificates"),
    ProblemKind.MANY_PRODUCERS: Urgency(WARNING, "security/memory.md#remembered-producers"),
    # Events
    ProblemKind.REPAIRED: Urgency(WARNING, "internals/durability.md#damaged-records-are-repaired"),
    ProblemKind.FILE_REBUILT: Urgency(INFO, "internals/durability.md#wrong-or-stale-files"),
    ProblemKind.LOG_SHORTENED: Urgency(INFO, "internals/durability.md#a-log-that-has-lost-its-end"),
    ProblemKind.BEST_LOG_ELECTED: Urgency(INFO, "internals/durability.md#the-best-log-leads"),
    ProblemKind.UNCLEAN_ELECTION: Urgency(CRITICAL, "internals/durability.md#the-best-log-leads"),
    ProblemKind.JOBS_DELETED: Urgency(CRITICAL, "operations/queues.md#jobs-that-retention-deletes"),
    ProblemKind.SET_ASIDE_DROPPED: Urgency(INFO, "internals/durability.md#records-that-were-set-aside"),
    ProblemKind.RECORDS_GIVEN_UP: Urgency(INFO, "internals/durability.md#damaged-records-are-repaired"),
}


def is_fault(kind: int) -> bool:
    """Returns True if the cluster is not healthy while a problem of this kind is reported."""
    return kind < FIRST_NOTICE


def urgency_of(kind: ProblemKind.ValueType) -> Urgency:
    """Returns the severity and the page of a kind, also of one that only a newer version of Klamm knows."""
    return URGENCIES.get(kind, URGENCIES[ProblemKind.UNKNOWN_PROBLEM])


def kind_name(kind: ProblemKind.ValueType) -> str:
    """Returns the name of a kind in JSON and in the labels of metrics, such as "damaged"."""
    return ProblemKind.Name(kind if kind in ProblemKind.values() else ProblemKind.UNKNOWN_PROBLEM).lower()


def retention_warnings(queue: str, deleted: int, *, is_expiring: bool) -> list[str]:
    """Returns the sentences of JOBS_EXPIRE, which the status, `klamm queues` and the console share."""
    warnings = []
    if deleted:
        warnings.append(f"The queue {queue!r} has lost jobs that were deleted before they were done: {deleted} so far.")
    if is_expiring:
        warnings.append(
            f"The oldest job of {queue!r} has reached half of its topic's retention.ms or retention.bytes. "
            "Add workers, or raise that."
        )
    return warnings
