"""Turns the reports of nodes in two views of a cluster into events about damage, repair and waiting. Pure.

Each event has the node's own message, which says what to do, after some sentences that explain the matter to a learner.
"""

from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from ...base.wording import partition_list
from ...client.structs import Problem, ProblemList
from ...operations.status.problems import line_of, subject_of
from ...proto.severity import Severity
from .view import Event


class _Story(NamedTuple):
    kind: str
    title: str  # {who} is the node
    why: str
    lesson: str
    over: str = ""  # the title when it has ended


_STORIES: Final = {
    "damaged": _Story(
        "bad",
        "{who} has found damaged records",
        "A disk has changed or lost bytes. The broker never serves them, and keeps serving the rest of its log.",
        "damage",
        "the copy of {who} is intact again",
    ),
    "unrepairable": _Story(
        "bad",
        "{who} finds no intact copy of its damaged records",
        "Consumers wait at this place, because silently skipping records would be worse.",
        "damage",
        "the copy of {who} is intact again",
    ),
    "repaired": _Story(
        "good",
        "{who} has repaired damaged records",
        "Its disk had changed or lost bytes. It has fetched just these records from another replica.",
        "damage",
    ),
    "file_damaged": _Story(
        "bad", "{who} has a damaged file", "Its checksum does not match.", "damage", "the file of {who} is intact again"
    ),
    "log_failed": _Story(
        "bad",
        "the disk of {who} has failed",
        "After a failed write, nobody knows what is on the disk. So the replica acknowledges nothing more.",
        "damage",
        "the log of {who} works again",
    ),
    "log_dir_failed": _Story(
        "bad",
        "a disk of {who} has failed",
        "Only the replicas on that disk are affected. Those on the broker's other disks keep working.",
        "damage",
        "all disks of {who} work again",
    ),
    "disk_is_full": _Story(
        "bad",
        "a disk of {who} is full",
        "A broker refuses records while a reserve is left, because it needs space to make room again.",
        "waiting",
        "{who} has space again",
    ),
    "disk_fills_up": _Story("info", "a disk of {who} is nearly full", "", "waiting"),
    "node_stalls": _Story("info", "{who} keeps stalling", "", "waiting"),
    "few_descriptors": _Story("info", "{who} is running out of file descriptors", "", "waiting"),
    "isr_unstable": _Story("info", "followers of {who} keep falling out of sync", "", "waiting"),
    "unclean_election": _Story("bad", "leaders were elected that may lack records", "", "waiting"),
    "file_rebuilt": _Story(
        "good",
        "{who} has rebuilt a file",
        "The file was missing or wrong. It held nothing that could not be worked out again.",
        "damage",
    ),
    "log_shortened": _Story(
        "info",
        "{who} has lost the end of its log",
        "So it may lack acknowledged records, and is not trusted before its log was compared with the others.",
        "waiting",
    ),
    "records_missing": _Story(
        "bad",
        "{who} lacks acknowledged records",
        "Its log is shorter than it was. It waits for a leader that has the rest.",
        "damage",
        "{who} no longer waits for missing records",
    ),
    "records_lost": _Story(
        "bad",
        "{who} has lost records for good",
        "Its log was damaged, and the leader has no copy. New records get their offsets.",
        "damage",
    ),
    "settings_rejected": _Story(
        "bad",
        "{who} cannot use changed settings",
        "It keeps using the earlier values, or those of its file.",
        "waiting",
        "{who} uses all its settings again",
    ),
    "security_weakened": _Story(
        "bad",
        "{who} is less secure than the other brokers",
        "It lets in clients that the other brokers would refuse.",
        "words",
        "{who} is as secure as the other brokers again",
    ),
    "task_failed": _Story(
        "bad",
        "background work of {who} has failed",
        "The error was not expected, so it is probably a bug. The node keeps serving, and tries most work again.",
        "waiting",
        "the background work of {who} has stopped failing",
    ),
    "conflict": _Story(
        "bad",
        "{who} has stopped following",
        "To follow, it would have to delete acknowledged records, and its copy may be the last one.",
        "waiting",
        "{who} is no longer in conflict with the leader",
    ),
    "election_waits": _Story(
        "bad",
        "the election of a leader is waiting",
        "No running replica is known to be complete, and a leader that lacks records would lose them.",
        "waiting",
        "the election is no longer waiting",
    ),
    "best_log_elected": _Story(
        "good",
        "the replica with the best log is now the leader",
        "No replica was known to be complete, so the controllers compared their logs.",
        "waiting",
    ),
    "records_in_doubt": _Story(
        "bad",
        "the newest records may be lost",
        "The controllers have waited for a missing replica in vain, and have elected the best log among the others.",
        "waiting",
    ),
    "leader_unreachable": _Story(
        "bad",
        "other brokers cannot reach {who}",
        "The controllers still hear it, but where it leads, nobody can copy its records.",
        "cut-off",
        "the other brokers reach {who} again",
    ),
    "link_broken": _Story(
        "bad",
        "{who} cannot reach a node that is running",
        "The cluster may still work, but it may not survive the next failure.",
        "cut-off",
        "{who} has no broken link any more",
    ),
    "set_aside": _Story(
        "info",
        "{who} has set records aside",
        "It had to remove them in order to follow its leader. They are kept in a folder of their own.",
        "waiting",
    ),
    "set_aside_dropped": _Story(
        "info", "{who} has dropped records that were set aside", "The space for such records is limited.", "waiting"
    ),
    "records_given_up": _Story(
        "bad",
        "{who} skips damaged records from now on",
        "No replica had an intact copy, and a person has decided to go on without them.",
        "damage",
    ),
    "records_kept": _Story(
        "info",
        "{who} keeps records that its leader has deleted",
        "By its own clock they are too new for retention, so it does not take the leader's word for it.",
        "clocks",
    ),
    "settings_lost": _Story(
        "info",
        "the settings are lost",
        "The metadata was rebuilt from the brokers' folders, which do not say how long records must be kept.",
        "controllers",
    ),
    "log_outdated": _Story(
        "bad",
        "the log of {who} cannot be trusted",
        "It could bring back records that the other replicas have deleted, or has lost the files that identify it.",
        "waiting",
        "{who} follows its leader again",
    ),
    "compaction_behind": _Story(
        "bad",
        "compaction on {who} does not keep up",
        "Replaced records stay on the disk until the cleaner gets to them, so the log keeps growing.",
        "waiting",
        "compaction on {who} has caught up",
    ),
    "compaction_waits": _Story(
        "info",
        "compaction on {who} waits for a replica or a group",
        "The record that says that a key was deleted must stay until every replica and every group has seen it.",
        "waiting",
    ),
    "dead_letters_wait": _Story(
        "info",
        "{who} cannot write dead letters",
        "A share group has dead-lettered records. They are kept until its dead-letter topic takes them.",
        "waiting",
        "{who} has no pending dead letters",
    ),
    "delayed_records_wait": _Story(
        "bad",
        "{who} cannot deliver delayed records",
        "They are kept until their topic takes them.",
        "waiting",
        "{who} delivers delayed records again",
    ),
    "bucket_unavailable": _Story(
        "bad",
        "{who} cannot use the bucket",
        "Writes go on, because they need only the disks. Old records of tiered topics cannot be read.",
        "waiting",
        "{who} can use the bucket again",
    ),
    "bucket_damaged": _Story(
        "bad",
        "an object in the bucket is damaged",
        "Its records are neither served nor skipped, so consumers wait in front of them.",
        "damage",
        "the objects in the bucket are intact again",
    ),
    "uploads_behind": _Story(
        "bad",
        "{who} keeps records that the bucket lacks",
        "A record leaves the disks only when the bucket has it.",
        "waiting",
        "the uploads have caught up with {who}",
    ),
    "backup_behind": _Story(
        "bad",
        "the bucket has no recent state of the cluster",
        "If all disks were lost now, a restore would lack what has happened since.",
        "waiting",
        "the bucket has a recent state of the cluster again",
    ),
    "bucket_ahead": _Story(
        "bad",
        "{who} has found a newer state in the bucket than it has",
        "The affected partitions refuse writes, and the bucket keeps their newer records.",
        "waiting",
        "{who} uses the bucket again",
    ),
    "sweep_fails": _Story(
        "bad",
        "old objects are not deleted from the bucket",
        "The bucket grows, and keeps records that were deleted.",
        "waiting",
        "old objects are deleted from the bucket again",
    ),
    "copy_behind": _Story(
        "bad",
        "the copy {who} does not keep up with its source",
        "If the source were lost now, this cluster would lack what has happened there since.",
        "waiting",
        "the copy {who} is no longer behind",
    ),
    "history_pinned": _Story("info", "the bucket keeps old records for a restored cluster", "", "waiting"),
    "jobs_deleted": _Story("bad", "a queue has lost jobs in {who}", "", "waiting"),
    "dead_letter_topic_unfit": _Story("info", "{who} cannot take dead letters", "", "waiting"),
    "jobs_expire": _Story("info", "a queue is too far behind in {who}", "", "waiting"),
    "group_stalled": _Story("info", "a group or a queue stands still", "", "waiting"),
    "lag_grows": _Story("info", "a group or a queue falls behind", "", "waiting"),
    "transaction_hangs": _Story(
        "info",
        "a transaction hangs",
        "Consumers with read_committed wait at its first record until it ends.",
        "waiting",
        "the hanging transaction has ended",
    ),
    "client_limit_near": _Story("info", "{who} is near a limit for its clients", "", "words"),
    "many_producers": _Story("info", "{who} needs much memory to remember producers", "", "words"),
    "access_closed": _Story(
        "info",
        "clients are denied until the ACLs are checked",
        "The metadata was recovered, and may lack rules that kept somebody out.",
        "controllers",
    ),
    "retention_differs": _Story("info", "{who} disagrees with other nodes about what may be deleted", "", "words"),
    "security_differs": _Story("info", "{who} disagrees with other nodes about who gets in", "", "words"),
    "certificate_expired": _Story(
        "bad",
        "a certificate of {who} has expired",
        "Clients and other nodes refuse new connections that use it.",
        "words",
        "{who} has valid certificates again",
    ),
    "token_keys_missing": _Story(
        "bad",
        "{who} has no keys of the identity provider",
        "No token can log in there.",
        "words",
        "{who} has the keys of the identity provider",
    ),
    "certificate_expires": _Story("info", "a certificate of {who} expires soon", "", "words"),
    "certificate_not_renewed": _Story("info", "{who} cannot use its new certificates", "", "words"),
    "single_controller": _Story("info", "all brokers depend on one controller", "", "controllers"),
    "upgrade_not_finalized": _Story("info", "the upgrade is not finalized", "", "words"),
    "open_to_clients": _Story("info", "{who} does not authenticate its clients", "", "words"),
    "open_to_nodes": _Story("info", "{who} does not authenticate other nodes", "", "words"),
    "syncs_off": _Story("info", "{who} acknowledges records before they are on its disk", "", "words"),
    "clock_off": _Story(
        "bad",
        "the clock of {who} is wrong",
        "Retention deletes records by their age, so a wrong clock could delete new ones.",
        "clocks",
        "the clock of {who} is right again",
    ),
    "controllers_behind": _Story(
        "bad",
        "the controllers know less than a broker",
        "They may have come back from an old copy. Following them would undo what has happened since.",
        "controllers",
        "the controllers are no longer behind",
    ),
}


def problem_events(old: ProblemList, new: ProblemList) -> Iterator[Event]:
    """Returns the problems that began, were repaired or ended. Partitions with the same problem share one event."""
    before = {_identity(problem) for problem in (*old.faults, *old.notices)}
    begun = [problem for problem in (*new.faults, *new.notices) if _identity(problem) not in before]
    known = set(old.events)
    happened = [problem for problem in new.events if problem not in known]
    for group in _grouped((*begun, *happened)):
        story = _story_of(group[0], is_fault=group[0] in new.faults)
        yield Event(story.kind, _title(story.title, group), f"{story.why} {_message(group)}".strip(), story.lesson)
    if new.faults_left_out:  # a fault that is no longer listed may only have been left out
        return
    lasting = {(problem.kind, _place(problem)) for problem in new.faults}  # whichever group it names now
    superseded = {_place(problem) for problem in (*begun, *happened)}
    ended = [
        problem
        for problem in old.faults
        if (problem.kind, _place(problem)) not in lasting and _place(problem) not in superseded
    ]
    for group in _grouped(ended):
        if (story := _story_of(group[0], is_fault=True)).over:
            yield Event("good", _title(story.over, group), "The problem is no longer reported.", story.lesson)


def with_last_known(
    old: ProblemList, new: ProblemList, is_silent: Callable[[int | None], bool], silent_controllers: Container[int] = ()
) -> ProblemList:
    """Keeps the last reports of nodes that are unreachable now, so that their silence is not shown as a recovery.

    :param is_silent: takes the id of a broker, or None for the controllers
    :param silent_controllers: the ids of unreachable controllers, whose problems no other controller reports
    """

    def is_unknown_now(problem: Problem) -> bool:
        if problem.controller_id is None:
            return is_silent(problem.broker_id)
        is_its_own = problem.broker_id is None and problem.topic is None and not problem.is_of_cluster
        return is_silent(None) or (is_its_own and problem.controller_id in silent_controllers)

    def kept(earlier: Sequence[Problem], now: Sequence[Problem]) -> tuple[Problem, ...]:
        return tuple(dict.fromkeys((*filter(is_unknown_now, earlier), *now)))

    return replace(
        new,
        faults=kept(old.faults, new.faults),
        notices=kept(old.notices, new.notices),
        events=kept(old.events, new.events),
    )


def _story_of(problem: Problem, *, is_fault: bool) -> _Story:
    """Returns the story of a kind. One that has none is told from what the problem says about itself."""
    mood = "bad" if is_fault or problem.severity is Severity.CRITICAL else "info"
    plain = _Story(mood, "{who} reports {kind}", "", "words", "{who} no longer reports {kind}")
    return _STORIES.get(problem.kind, plain)


def _identity(problem: Problem) -> tuple[object, ...]:
    return problem.kind, problem.group_id, _place(problem)


def _place(problem: Problem) -> tuple[str | None, int | None, str]:
    return problem.topic, problem.partition, _node_of(problem)


def _node_of(problem: Problem) -> str:
    """Returns the node that a problem is about, or "" if any controller may report it."""
    if problem.broker_id is not None:
        return f"broker {problem.broker_id}"
    return "" if problem.is_of_cluster or problem.topic else f"controller {problem.controller_id}"


def _grouped(problems: Iterable[Problem]) -> Iterable[list[Problem]]:
    groups: dict[tuple[str, str, str | None, bool], list[Problem]] = defaultdict(list)
    for problem in problems:
        groups[problem.kind, _node_of(problem), problem.group_id, problem.topic is None].append(problem)
    return groups.values()


def _message(group: Sequence[Problem]) -> str:
    """Returns the message of a group. If its problems have different ones, the first is given with its subject."""
    first = group[0]
    is_shared = all(problem.message == first.message for problem in group)
    return first.message if is_shared else f"For example, {line_of(first)}"


def _title(template: str, group: Sequence[Problem]) -> str:
    first = group[0]
    who = f"controller {first.controller_id}" if first.broker_id is None else f"broker {first.broker_id}"
    title = template.format(who=who, kind=first.kind)
    if first.topic is None:
        return title[0].upper() + title[1:]
    names = dict.fromkeys(subject_of(replace(problem, broker_id=None)) for problem in group)
    return f"{partition_list(list(names))}: {title}"
