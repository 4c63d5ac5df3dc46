"""Checks the rules of streams groups (K1 to K6), for the topologies of `harness.streams_groups.word_count`."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence

from klamm.broker.groups.group_request import GroupState, OffsetCommitRequest, OffsetToCommit
from klamm.broker.groups.streams.group import StreamsGroup
from klamm.broker.groups.streams.request import EndpointPartitions
from klamm.broker.groups.streams.state import StreamsGroupState
from klamm.broker.groups.streams.topology import TaskId
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import Offset, TopicPartition
from simulator.oracles.breach import Breach
from simulator.worlds.streams_client import Thread

_INPUTS = {"0": "in", "1": "shuffle"}


def require(holds: object, rule: str, text: str) -> None:
    if not holds:
        raise Breach(rule, text)


def existing_tasks(state: StreamsGroupState, counts: Mapping[str, int]) -> set[TaskId]:
    """None unless all topics exist, with one partition count."""
    widths = {counts.get(name, 0) for name in state.topology.topic_names}
    return {TaskId(part, number) for part in _INPUTS for number in range(max(widths))} if len(widths) == 1 else set()


def check_change(before: StreamsGroupState, after: StreamsGroupState, counts: Mapping[str, int], standbys: int) -> None:
    """After each append."""
    _check_holders(after)
    _check_epochs(before, after)
    existing = existing_tasks(after, counts)
    known = {task for held in before.assignments.values() for role in held.held for task in role}
    for member_id, held in after.assignments.items():
        if member_id in before.members or held.member_epoch == after.assignment_epoch:
            new = held.active.keys() - (before.current(member_id).active if member_id in before.members else known)
            require(new <= existing, "K4", f"{member_id} gets {_shown(new)}, but the topics are {counts}")
    if after.state is GroupState.STABLE and after.metadata.epoch > before.metadata.epoch:
        check_stable(after, counts, standbys)


def _check_holders(state: StreamsGroupState) -> None:
    active: Counter[TaskId] = Counter()
    in_process: Counter[tuple[str, TaskId]] = Counter()
    for member_id, member in state.members.items():
        held = state.current(member_id)
        active.update([*held.active, *held.revoking_active])
        roles = (held.active, held.revoking_active, held.standby, held.revoking_standby)
        in_process.update((member.process_id, task) for role in roles for task in role)
    for counted, what in ((active, "is active twice"), (in_process, "is twice in one process")):
        for task, count in counted.most_common(1):
            require(count == 1, "K1", f"{task} {what}")


def _check_epochs(before: StreamsGroupState, after: StreamsGroupState) -> None:
    target, group = after.assignment_epoch, after.metadata.epoch
    require(before.assignment_epoch <= target <= group >= before.metadata.epoch, "K2", f"epochs {target} and {group}")
    require(after.members or target == group, "K2", f"an empty group has the epochs {target} and {group}")
    for member_id, held in after.assignments.items():
        is_in_order = before.current(member_id).member_epoch <= held.member_epoch <= target
        require(is_in_order or held.member_epoch == -2, "K2", f"{member_id} has epoch {held.member_epoch} of {target}")


def check_stable(state: StreamsGroupState, counts: Mapping[str, int], standbys: int) -> None:
    """For a Stable group that knows the topics and its settings."""
    existing, held = existing_tasks(state, counts), [state.current(member_id) for member_id in state.members]
    active = Counter(task for one in held for task in one.active)
    require(active == Counter(existing), "K3", f"{_shown(active)} are active, of {_shown(existing)}")
    copies = min(standbys, len({member.process_id for member in state.members.values()}) - 1)
    wanted = Counter({task: copies for task in existing if task.subtopology_id == "1"})
    found = Counter(task for one in held for task in one.standby)
    require(found == wanted, "K3", f"the standby tasks are {_shown(list(found.elements()))}, not {copies} of each")
    loads = [len(one.active) for one in held]
    require(max(loads) - min(loads) <= 1, "K3", f"the members have {loads} active tasks")


def check_threads(state: StreamsGroupState, threads: Sequence[Thread]) -> None:
    """What members really run is what the coordinator counts as theirs. A fenced one is stopped by its commits."""
    for thread in threads:
        if thread.member_id in state.members:
            held = state.current(thread.member_id).held
            surplus = (thread.running.active - held.active) | (thread.running.standby - held.standby - held.active)
            require(not surplus, "K1", f"{thread.member_id} runs {_shown(surplus)}, which others may be given")


def check_commit(group: StreamsGroup, thread: Thread, task: TaskId, lost_in: Mapping[tuple[str, TaskId], int]) -> None:
    """`lost_in` has the last member epoch in which a member held a task that was active in another one afterwards."""

    def is_taken(epoch: int) -> bool:
        offset = OffsetToCommit(_INPUTS[task.subtopology_id], task.partition, Offset(1), None, "")
        request = OffsetCommitRequest(
            "g", epoch, thread.member_id, thread.instance_id, (offset,), understands_member_epochs=True
        )
        return group.check_offset_commit(request, 0) is ErrorCode.NONE

    state, who = group._state, thread.member_id
    if who not in state.members or task not in state.current(who).held.active:
        require(not is_taken(thread.epoch), "K5", f"{who} may commit for {task}, which it does not have")
    elif task in thread.running.active:
        require(is_taken(thread.epoch), "K5", f"{who} may not commit for its task {task}")
    if (who, task) in lost_in:
        require(not is_taken(lost_in[who, task]), "K5", f"a commit of {who} from before it lost {task} is taken")


def endpoints_of(state: StreamsGroupState) -> tuple[EndpointPartitions, ...]:
    """The map that members must have, while all topics are right."""

    def partitions(endpoint: object, role: str) -> tuple[TopicPartition, ...]:
        at = [state.current(one) for one, member in state.members.items() if member.endpoint == endpoint]
        return tuple(sorted(TopicPartition(_INPUTS[part], n) for held in at for part, n in getattr(held, role)))

    endpoints = sorted({member.endpoint for member in state.members.values() if member.endpoint is not None})
    return tuple(EndpointPartitions(one, partitions(one, "active"), partitions(one, "standby")) for one in endpoints)


def _shown(tasks: Collection[TaskId]) -> str:
    return f"[{' '.join(map(str, sorted(tasks)))}]"
