"""Bugs in streams groups: tasks with two owners or none, stale commits and maps, and state that moves for nothing."""

from typing import Final

from klamm.broker.groups.streams import codec, current_assignment, heartbeats
from klamm.broker.groups.streams.change import GroupChange
from klamm.broker.groups.streams.group import StreamsGroup
from klamm.broker.groups.streams.heartbeats import Heartbeats
from klamm.broker.groups.streams.sticky_assignor import _Assignment
from simulator.mutants.mutant import Change, Mutant, rewrite


def _mutant(name: str, does: str, breaks: str, rules: str, change: Change) -> Mutant:
    return Mutant(name, does, breaks, tuple(rules.split()), (change,), world="streams")


MUTANTS: Final = (
    _mutant(
        "task_given_before_it_is_revoked",
        "A task goes to its next owner as soon as the last one is told to give it up.",
        "KIP-1071: the last owner must report it gone first.",
        "K1",
        rewrite(current_assignment, "_free", ("(other_id).held", "(other_id).assigned")),
    ),
    _mutant(
        "task_twice_in_one_process",
        "A thread gets a task while another thread of its process has it in the other role.",
        "KIP-1071: both would use the task's directory.",
        "K1",
        rewrite(current_assignment, "_free", ("other.process_id == process_id", "False")),
    ),
    _mutant(
        "empty_group_keeps_assignment_epoch",
        "The assignment's epoch stays behind when the last member of a streams group leaves.",
        "KAFKA-20442",
        "K2",
        rewrite(GroupChange, "fence", ("if not self.state.members:", "if False:")),
    ),
    _mutant(
        "standby_setting_not_followed",
        "A change of the number of standby tasks gives the group no new epoch.",
        "The group is Stable with too few or too many copies.",
        "K3",
        rewrite(GroupChange, "follow", ("str(settings.streams_num_standby_replicas)", '""')),
    ),
    _mutant(
        "stale_target_outlives_its_topics",
        "The assignment interval also delays the assignment after a topic was deleted.",
        "Members get tasks whose topics are missing.",
        "K4",
        rewrite(Heartbeats, "decide", ("change.must_retarget or ", "")),
    ),
    _mutant(
        "lost_tasks_not_sent_again",
        "A member is told its tasks only when they change, and not after a lost response.",
        "It never starts them, or never gives them up.",
        "K4 K1",
        rewrite(Heartbeats, "_result", ("request.owned is not None", "request.member_epoch == 0")),
    ),
    _mutant(
        "commit_from_before_a_task_was_lost",
        "A commit with an old epoch is taken for a task that the member has lost and got back since.",
        "KIP-1251: it replaces the offsets of the owner in between.",
        "K5",
        rewrite(StreamsGroup, "_may_commit", (" and since_epoch <= epoch", "")),
    ),
    _mutant(
        "endpoint_epoch_is_assignment_epoch",
        "The map of endpoints is sent again only after a new target assignment, and not when a task moves.",
        "Interactive queries go to the wrong instance.",
        "K5",
        rewrite(heartbeats, "endpoint_map", ("crc32(repr(endpoints).encode()) // 4", "state.assignment_epoch")),
    ),
    _mutant(
        "task_epochs_not_stored",
        "The record of a member lacks the epochs in which it got its tasks.",
        "The next coordinator refuses commits that cross a heartbeat.",
        "K6",
        rewrite(codec, "_write_tasks", ("isinstance(tasks, Mapping)", "False")),
    ),
    _mutant(
        "state_on_disk_ignored",
        "An owner with too many tasks gives up any, and not those whose state the new member has.",
        "An instance that restarts must restore other tasks than its own.",
        "K7",
        rewrite(_Assignment, "add_active", ("claims[task]", "0")),
    ),
)
