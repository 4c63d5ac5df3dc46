"""The kinds of problems (problems.proto): their public names, how urgent they are, and which ones are faults.

Severity is not health. A fault makes `klamm status` fail, which forbids the next restart. The severity says how soon a
person must act. A node sends both with each problem, so only the node that reports a kind has to know it.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple

from ..base.turns import in_turns
from .problems_pb2 import Problem, ProblemKind, ProblemTraits
from .severity import Severity as Severity

CRITICAL: Final = Severity.CRITICAL
WARNING: Final = Severity.WARNING
INFO: Final = Severity.INFO


class Urgency(NamedTuple):
    """What an operator is told about a kind of problem."""

    severity: Severity
    section: str
    """The section that says what to do, as a path below docs/."""
    remedy: str
    """What to do, in short. docs/write_problems.py puts it into the table of all kinds."""
    is_of_cluster: bool = False
    """True if any controller may report it, so that it is not about the controller that does."""

    @property
    def page(self) -> str:
        """The section as a path in the repository."""
        return f"docs/{self.section}"


_FAULTS: Final = {
    ProblemKind.UNKNOWN_PROBLEM: Urgency(
        WARNING, "operations/troubleshooting.md#what-the-status-says", "Follow its message."
    ),
    ProblemKind.DAMAGED: Urgency(
        WARNING,
        "internals/durability.md#damaged-records-are-repaired",
        "Wait for the repair, and start any broker that it needs.",
    ),
    ProblemKind.UNREPAIRABLE: Urgency(
        CRITICAL,
        "internals/durability.md#damaged-records-are-repaired",
        "Restore a copy of the segment, or discard its offsets.",
    ),
    ProblemKind.CONFLICT: Urgency(
        CRITICAL, "internals/durability.md#the-best-log-leads", "If it lasts, choose a log with an unclean election."
    ),
    ProblemKind.ELECTION_WAITS: Urgency(
        CRITICAL,
        "internals/durability.md#the-best-log-leads",
        "Start the brokers of the other replicas.",
        is_of_cluster=True,
    ),
    ProblemKind.LEADER_UNREACHABLE: Urgency(
        WARNING,
        "reference/problems.md#a-link-is-broken",
        "Check the network, and the address that the leader advertises.",
    ),
    ProblemKind.CLOCK_OFF: Urgency(
        WARNING,
        "internals/durability.md#wrong-clocks",
        "Correct the clock of the node that it names.",
        is_of_cluster=True,
    ),
    ProblemKind.CONTROLLERS_BEHIND: Urgency(
        CRITICAL,
        "operations/disaster-recovery.md#recover-lost-controllers",
        "Rebuild the controllers with `klamm recover`.",
    ),
    ProblemKind.FILE_DAMAGED: Urgency(
        WARNING, "internals/durability.md#wrong-or-stale-files", "Check the disk, and run `klamm verify`."
    ),
    ProblemKind.LOG_FAILED: Urgency(
        WARNING, "operations/disks.md#a-broken-disk", "Check the disk, and restart the broker."
    ),
    ProblemKind.LOG_DIR_FAILED: Urgency(
        WARNING,
        "operations/disks.md#a-disk-that-fails-or-is-full",
        "Repair or replace the disk, and restart the broker.",
    ),
    ProblemKind.DELAYED_RECORDS_WAIT: Urgency(
        WARNING, "reference/problems.md#delayed-records-wait", "Remove the cause that it names. The records are kept."
    ),
    ProblemKind.BUCKET_UNAVAILABLE: Urgency(
        WARNING,
        "reference/problems.md#problems-with-the-bucket",
        "Check the bucket, and the broker's URL and keys for it.",
    ),
    ProblemKind.BUCKET_DAMAGED: Urgency(
        CRITICAL,
        "reference/problems.md#objects-are-missing-or-damaged",
        "Follow its advice soon, while the disks may still have the records.",
    ),
    ProblemKind.UPLOADS_BEHIND: Urgency(
        WARNING,
        "reference/problems.md#the-broker-cannot-use-its-bucket",
        "Check the bucket and the network to it, or add disk space.",
    ),
    ProblemKind.BACKUP_BEHIND: Urgency(
        WARNING,
        "reference/problems.md#the-backup-is-held-back",
        "Bring back the partition or broker that it names, or check the bucket.",
    ),
    ProblemKind.BUCKET_AHEAD: Urgency(
        CRITICAL,
        "reference/problems.md#the-bucket-is-ahead-of-the-cluster",
        "Restore the newer records, or give them up with the command that the message names.",
    ),
    ProblemKind.SWEEP_FAILS: Urgency(
        WARNING, "reference/problems.md#old-objects-are-not-deleted", "Let the keys list and delete all objects."
    ),
    ProblemKind.LINK_BROKEN: Urgency(
        WARNING,
        "reference/problems.md#a-link-is-broken",
        "Check routes, firewalls, DNS and certificates between the nodes.",
    ),
    ProblemKind.SECURITY_WEAKENED: Urgency(
        CRITICAL,
        "reference/problems.md#a-broker-has-become-less-secure",
        "Stop the broker, correct its file, and start it.",
    ),
    ProblemKind.CERTIFICATE_EXPIRED: Urgency(
        CRITICAL, "reference/problems.md#a-certificate-expires", "Renew the certificate or its authority."
    ),
    ProblemKind.TOKEN_KEYS_MISSING: Urgency(
        WARNING, "reference/problems.md#no-token-can-log-in", "Let the broker reach the identity provider."
    ),
    ProblemKind.COPY_BEHIND: Urgency(
        WARNING,
        "operations/standby.md#monitor-the-standby",
        "Start the copier, or ask `klamm migrate status` what holds it up.",
    ),
    ProblemKind.LOG_OUTDATED: Urgency(
        WARNING,
        "internals/durability.md#compaction-waits-for-every-replica",
        "Keep the other replicas running. This one copies their log if necessary.",
    ),
    ProblemKind.COMPACTION_BEHIND: Urgency(
        WARNING,
        "reference/problems.md#compaction-falls-behind",
        "Give the cleaner more bandwidth or memory, or read the broker's log.",
    ),
    ProblemKind.DISK_IS_FULL: Urgency(
        CRITICAL, "operations/disks.md#a-full-disk", "Enlarge the disk, or trim or delete topics."
    ),
    ProblemKind.RECORDS_MISSING: Urgency(
        WARNING, "internals/durability.md#a-log-that-has-lost-its-end", "Start the brokers of the other replicas."
    ),
    ProblemKind.RECORDS_LOST: Urgency(
        CRITICAL,
        "internals/durability.md#a-log-that-has-lost-its-end",
        "Reset the consumers that were past the end, and check your backups.",
    ),
    ProblemKind.SETTINGS_REJECTED: Urgency(
        WARNING, "operations/dynamic-settings.md", "Correct or delete them with `klamm configs alter`."
    ),
    ProblemKind.TASK_FAILED: Urgency(
        WARNING,
        "reference/problems.md#a-background-task-has-failed",
        "Read the node's log. If it lasts, restart the node.",
    ),
}
_NOTICES: Final = {
    ProblemKind.SET_ASIDE: Urgency(
        WARNING,
        "internals/durability.md#records-that-were-set-aside",
        "Export the records that you need with `klamm set-aside`, and drop the entry.",
    ),
    ProblemKind.SETTINGS_LOST: Urgency(
        WARNING,
        "operations/disaster-recovery.md#recover-lost-controllers",
        "Set the topic's cleanup policy and retention again.",
        is_of_cluster=True,
    ),
    ProblemKind.RETENTION_DIFFERS: Urgency(
        WARNING,
        "reference/problems.md#the-nodes-disagree-about-deleting",
        "If it stays, give all nodes the same settings.",
    ),
    ProblemKind.SECURITY_DIFFERS: Urgency(
        WARNING,
        "reference/problems.md#the-nodes-disagree-about-access",
        "If it stays, give all nodes the same settings.",
    ),
    ProblemKind.CERTIFICATE_EXPIRES: Urgency(
        WARNING, "reference/problems.md#a-certificate-expires", "Renew the certificate or its authority."
    ),
    ProblemKind.CERTIFICATE_NOT_RENEWED: Urgency(
        WARNING, "reference/problems.md#a-certificate-expires", "Fix the file before you restart the node."
    ),
    ProblemKind.SINGLE_CONTROLLER: Urgency(
        INFO, "operations/nodes.md#add-or-remove-a-controller", "Add two controllers."
    ),
    ProblemKind.GROUP_STALLED: Urgency(
        WARNING,
        "reference/problems.md#a-group-or-a-queue-stands-still",
        "Start its consumers or workers, or read their logs.",
    ),
    ProblemKind.LAG_GROWS: Urgency(
        WARNING, "reference/problems.md#a-group-or-a-queue-falls-behind", "Start or add consumers or workers."
    ),
    ProblemKind.TRANSACTION_HANGS: Urgency(
        WARNING,
        "reference/problems.md#a-transaction-hangs",
        "Bring back partitions that have no leader. If it stays, abort it.",
    ),
    ProblemKind.CLIENT_LIMIT_NEAR: Urgency(
        WARNING,
        "reference/problems.md#a-broker-is-near-a-limit",
        "Delete unused groups, or raise the setting that it names.",
    ),
    ProblemKind.ACCESS_CLOSED: Urgency(
        WARNING,
        "operations/disaster-recovery.md#recover-lost-controllers",
        "Check the ACLs and users, and then remove the ACLs that deny `User:*`.",
        is_of_cluster=True,
    ),
    ProblemKind.RECORDS_IN_DOUBT: Urgency(
        WARNING,
        "internals/durability.md#a-machine-that-stays-dead",
        "Start the missing broker. If it is gone for good, move its replicas.",
        is_of_cluster=True,
    ),
    ProblemKind.DISK_FILLS_UP: Urgency(
        WARNING, "operations/disks.md#a-full-disk", "Enlarge the disk, or trim or delete topics."
    ),
    ProblemKind.NODE_STALLS: Urgency(
        WARNING,
        "operations/disks.md#a-slow-disk",
        "Check the disk, and whether the machine swaps or lacks processor time.",
    ),
    ProblemKind.FEW_DESCRIPTORS: Urgency(
        WARNING,
        "reference/problems.md#a-node-runs-out-of-file-descriptors",
        "Find the client that leaves connections open, or raise the limit.",
    ),
    ProblemKind.ISR_UNSTABLE: Urgency(
        WARNING,
        "reference/problems.md#followers-fall-out-of-sync",
        "Check the follower's restarts, processor time, disk and network.",
    ),
    ProblemKind.RECORDS_KEPT: Urgency(
        INFO,
        "internals/durability.md#wrong-clocks",
        "Check the clocks. If the leader's was wrong, make this broker the leader.",
    ),
    ProblemKind.COMPACTION_WAITS: Urgency(
        INFO,
        "internals/durability.md#compaction-waits-for-every-replica",
        "Start the broker that it names or move its replica. For a group that has left, "
        "run `klamm groups delete-offsets`.",
    ),
    ProblemKind.DEAD_LETTERS_WAIT: Urgency(
        WARNING, "use/queues.md#see-what-is-waiting", "Remove the cause that it names, such as a missing permission."
    ),
    ProblemKind.DEAD_LETTER_TOPIC_UNFIT: Urgency(
        WARNING, "reference/problems.md#a-dead-letter-topic-is-unfit", "Give the topic its former settings again."
    ),
    ProblemKind.JOBS_EXPIRE: Urgency(
        WARNING, "use/queues.md#jobs-that-retention-deletes", "Add workers, or raise the topic's retention."
    ),
    ProblemKind.HISTORY_PINNED: Urgency(
        INFO,
        "reference/problems.md#the-bucket-keeps-history-for-a-copy",
        "If that cluster is gone for good, delete the objects under its id.",
    ),
    ProblemKind.OPEN_TO_CLIENTS: Urgency(
        INFO,
        "security/index.md#set-up-tls-and-passwords",
        "Set up TLS and logins, unless a firewall protects the port.",
    ),
    ProblemKind.OPEN_TO_NODES: Urgency(
        INFO,
        "security/index.md#nodes-with-certificates",
        "Give the nodes certificates, unless a firewall protects the port.",
    ),
    ProblemKind.MANY_PRODUCERS: Urgency(
        WARNING,
        "security/memory.md#remembered-producers",
        "Let programs reuse their producers, or give the node more memory.",
    ),
    ProblemKind.SYNCS_OFF: Urgency(
        INFO, "reference/problems.md#syncs-are-turned-off", "Turn syncs on, unless you want them off."
    ),
    ProblemKind.UPGRADE_NOT_FINALIZED: Urgency(
        INFO,
        "operations/upgrades.md#finalize-the-upgrade",
        "Run `klamm features upgrade` once you no longer want to roll back.",
        is_of_cluster=True,
    ),
}
_EVENTS: Final = {
    ProblemKind.REPAIRED: Urgency(
        WARNING, "internals/durability.md#damaged-records-are-repaired", "Check the disk, which may be failing."
    ),
    ProblemKind.FILE_REBUILT: Urgency(
        INFO, "internals/durability.md#wrong-or-stale-files", "If it happens again, check the disk."
    ),
    ProblemKind.LOG_SHORTENED: Urgency(
        INFO,
        "internals/durability.md#a-log-that-has-lost-its-end",
        "Keep the other replicas running, and check the disk.",
    ),
    ProblemKind.BEST_LOG_ELECTED: Urgency(
        INFO,
        "internals/durability.md#the-best-log-leads",
        "Nothing, unless the status reports another problem.",
        is_of_cluster=True,
    ),
    ProblemKind.UNCLEAN_ELECTION: Urgency(
        CRITICAL,
        "internals/durability.md#the-best-log-leads",
        "Look for the missing records with `klamm set-aside list`.",
        is_of_cluster=True,
    ),
    ProblemKind.JOBS_DELETED: Urgency(
        CRITICAL, "use/queues.md#jobs-that-retention-deletes", "Send those jobs again, and raise the topic's retention."
    ),
    ProblemKind.SET_ASIDE_DROPPED: Urgency(
        INFO,
        "internals/durability.md#records-that-were-set-aside",
        "Nothing. To keep more, raise `log.set.aside.bytes`.",
    ),
    ProblemKind.RECORDS_GIVEN_UP: Urgency(
        INFO, "internals/durability.md#damaged-records-are-repaired", "Run `klamm transactions find-hanging`."
    ),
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
