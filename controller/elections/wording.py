"""The status messages about partitions that wait for an election, and about its result."""

from collections.abc import Sequence

from ...base.suggested_command import klamm_command
from .best_log import Logs
from .leaderless import Choice, Reason, Wait


def why_it_waits(topic: str, partition: int, wait: Wait, logs: Logs) -> str:
    """Says for whom a partition waits, and what to do. `logs` are those of the replicas that have answered."""
    whom = brokers_in_words(wait.brokers)
    if wait.reason is Reason.GRACE:
        return f"It has no leader for a few seconds, so that the logs of {whom} can be compared with the others."
    options = ["--election-type", "unclean", *(["--leader", "BROKER"] if wait.reason is Reason.CONFLICT else [])]
    command = klamm_command("partitions elect-leaders", f"{topic}:{partition}", options=options)
    if wait.reason is Reason.CONFLICT:
        start = f"Start {whom}, whose log may decide it, or choose" if wait.brokers else "Choose"
        ends = "; ".join(
            f"broker {replica} ends at offset {log.log_end_offset} in epoch {log.last_epoch}"
            for replica, log in sorted(logs.items())
        )
        return (
            f"It has no leader, because the logs diverge and either side may have committed records. {start} the side "
            f"to keep: `{command}`. The logs: {ends}."
        )
    if wait.reason is Reason.NO_RECORDS:
        start = f"Start {whom}, or go" if wait.brokers else "Go"
        return f"It has no leader, because no running replica has a log to offer. {start} on without: `{command}`."
    if wait.reason is Reason.NONE_COMPLETE:
        why = (
            f"no replica is known to be complete, and {whom} may have more records. The best log is elected after "
            f"{(wait.limit_ms or 0) // 1000} s (unclean.recovery.timeout.ms)"
        )
    else:
        why = f"{whom} may have committed records that the running replicas lack"
    return f"It has no leader, because {why}. Start {whom}, or give those records up: `{command}`."


def what_was_chosen(choice: Choice, logs: Logs) -> str | None:
    """Describes an election; None if it is the ordinary end of a restart."""
    if not choice.short and (choice.has_complete_replica or not (choice.uncompared or choice.is_unclean)):
        return None
    leader = choice.isr[0]
    sentences = [f"Broker {leader} leads, because it has the best log, up to offset {logs[leader].log_end_offset}."]
    sentences += [
        f"That of broker {replica} ended at offset {logs[replica].log_end_offset}." for replica in choice.short
    ]
    if choice.uncompared:
        sentences.append(f"There was no answer from {brokers_in_words(choice.uncompared)}.")
    if choice.is_unclean:
        sentences.append("The election was unclean, so committed records may be lost.")
    elif choice.uncompared and not choice.has_complete_replica:
        sentences.append(f"Acknowledged records from offset {logs[leader].log_end_offset} on may be lost.")
    return " ".join(sentences)


def what_may_be_lost(absent: Sequence[int]) -> str:
    """Says that a leader was elected without these replicas, and what to do."""
    whom = brokers_in_words(absent)
    return (
        "No replica was known to be complete, as after a power failure, so the leader may lack acknowledged records "
        f"that are only on {whom}. Start {whom}: such records are kept, and either come back or are reported as a "
        "conflict. If a broker is lost for good, move its replicas to others."
    )


def why_it_is_unreachable(blocked: Sequence[int]) -> str:
    """Says who cannot reach a broker, and what to do."""
    return (
        f"It reaches the controllers, but {brokers_in_words(blocked)} cannot reach it. It hands over a partition only "
        "if too few followers reach it, and another replica can lead without a loss. Check the network and its MTU, "
        "and the address that it advertises to other brokers."
    )


def brokers_in_words(broker_ids: Sequence[int]) -> str:
    """Returns a phrase such as "brokers 2 and 3"."""
    *others, last = sorted(broker_ids) or [0]
    return f"brokers {', '.join(map(str, others))} and {last}" if others else f"broker {last}"
