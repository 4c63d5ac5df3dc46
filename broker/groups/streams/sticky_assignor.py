"""The assignor `sticky`: spreads the tasks of a streams group evenly, and moves as little state as it can. Pure.

Members get the same number of active tasks, give or take one, and the same number of those with state. Within these
quotas a task goes to its last owner, else to a process that has a standby task or reports offsets for it, else to the
least loaded process. An owner that has too many gives up those first whose state a process with too few has, so an
instance that restarts with its state on disk gets its tasks back.

A task with state gets its standby tasks in other processes, one in each at most. If the group names client tags, they
go to processes with other values for these, as far as there are any.
"""

import heapq
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from typing import NamedTuple

from .request import TaskOffsets
from .topology import TaskId, Tasks


class AssignorMember(NamedTuple):
    process_id: str
    last: Tasks  # its part of the last target assignment
    offsets: TaskOffsets  # of the state that its process has
    tags: frozenset[tuple[str, str]] = frozenset()  # its values of the client tags that the group names


def assign(
    members: Mapping[str, AssignorMember], stateful: Sequence[TaskId], stateless: Sequence[TaskId], standbys: int
) -> dict[str, Tasks]:
    """Returns the target assignment, by member id.

    There must be members. `standbys` is the number for each stateful task.
    """
    assignment = _Assignment(members, {*stateful, *stateless})
    assignment.add_active(stateful)
    assignment.add_active(stateless)
    for _ in range(min(standbys, len(assignment.threads) - 1)):
        assignment.add_standby(stateful)
    return {
        member_id: Tasks(frozenset(assignment.active[member_id]), frozenset(assignment.standby[member_id]))
        for member_id in members
    }


class _Assignment:
    """The assignment so far."""

    def __init__(self, members: Mapping[str, AssignorMember], tasks: Set[TaskId]) -> None:
        self._members = dict(sorted(members.items()))
        self.active: dict[str, list[TaskId]] = {member_id: [] for member_id in members}
        self.standby: dict[str, list[TaskId]] = {member_id: [] for member_id in members}
        self.threads: dict[str, list[str]] = {}  # member ids by process
        for member_id, member in self._members.items():
            self.threads.setdefault(member.process_id, []).append(member_id)
        self._owners = {task: member_id for member_id, member in self._members.items() for task in member.last.active}
        self._with_state = self._members_with_state(tasks)
        self._copies: defaultdict[TaskId, list[str]] = defaultdict(list)  # the members that have a task in any role
        self._loads: Counter[str] = Counter()  # tasks by process
        self._by_load = [(0.0, process) for process in sorted(self.threads)]  # a heap; loads in it may be too low

    def _members_with_state(self, tasks: Set[TaskId]) -> dict[TaskId, list[str]]:
        """Ranks the members for each task: those with a standby task, then threads of processes with the highest
        offsets.
        """
        ranks: defaultdict[TaskId, dict[str, tuple[bool, int]]] = defaultdict(dict)
        for threads in self.threads.values():
            offsets = {
                task: offset for member_id in threads for task, offset in self._members[member_id].offsets.items()
            }
            standbys = {task: member_id for member_id in threads for task in self._members[member_id].last.standby}
            for task in (offsets.keys() | standbys.keys()) & tasks:
                for member_id in threads:
                    ranks[task][member_id] = (standbys.get(task) == member_id, offsets.get(task, 0))
        return {task: sorted(rank, key=rank.__getitem__, reverse=True) for task, rank in ranks.items()}

    def add_active(self, tasks: Sequence[TaskId]) -> None:
        quota = _Quota(self._members, self.active, len(tasks))
        claims = self._claims(tasks)
        left = set(tasks)

        def place(order: Iterable[TaskId], choose: Callable[[TaskId], Iterable[str | None]]) -> None:
            for task in (task for task in order if task in left):
                member_id = next(
                    (member_id for member_id in choose(task) if member_id is not None and quota.has_room(member_id)),
                    None,
                )
                if member_id is not None:
                    quota.take(member_id)
                    self._give(task, member_id, self.active)
                    left.remove(task)

        # By partition, so that an owner keeps some tasks of each subtopology.
        keeping_order = sorted(tasks, key=lambda task: (claims[task], task.partition))
        place(keeping_order, lambda task: (self._owners.get(task),))
        place(tasks, lambda task: self._with_state.get(task, ()))
        place(tasks, lambda _: (self._least_loaded(quota.has_room),))

    def _claims(self, tasks: Sequence[TaskId]) -> dict[TaskId, float]:
        """Returns per task how far the neediest process with its state, besides the owner's, is below its share."""
        process_of = {member_id: member.process_id for member_id, member in self._members.items()}
        owning = {task: process_of.get(self._owners.get(task, "")) for task in tasks}
        kept = Counter(owning.values())
        share = (self._loads.total() + len(tasks)) / len(self._members)
        lack = {
            process_id: share * len(threads) - self._loads[process_id] - kept[process_id]
            for process_id, threads in self.threads.items()
        }
        others = (
            {process_of[member_id] for member_id in self._with_state.get(task, ())} - {owning[task]} for task in tasks
        )
        return {
            task: max([0, *map(lack.__getitem__, process_ids)]) for task, process_ids in zip(tasks, others, strict=True)
        }

    def add_standby(self, tasks: Sequence[TaskId]) -> None:
        """Adds one standby copy of each task."""
        load_max = -(-(self._loads.total() + len(tasks)) // len(self._members))
        left = []
        for task in tasks:
            for member_id in (self._owners.get(task), *self._with_state.get(task, ())):
                if (
                    member_id is not None
                    and self._load(member_id) < load_max
                    and self._is_apart(task, member_id, by_tags=True)
                ):
                    self._give(task, member_id, self.standby)
                    break
            else:
                left.append(task)
        for task in left:
            self._give(task, self._place_for_standby(task), self.standby)

    def _place_for_standby(self, task: TaskId) -> str:
        chosen = self._least_loaded(lambda candidate: self._is_apart(task, candidate, by_tags=True))
        if chosen is None:
            chosen = self._least_loaded(lambda candidate: self._is_apart(task, candidate, by_tags=False))
        assert chosen is not None, "there are more processes than copies"
        return chosen

    def _is_apart(self, task: TaskId, member_id: str, *, by_tags: bool) -> bool:
        """Returns True if the member shares no process, and no value of a tag, with those that have the task."""
        member = self._members[member_id]
        return not any(
            other.process_id == member.process_id or (by_tags and other.tags & member.tags)
            for other in map(self._members.__getitem__, self._copies[task])
        )

    def _least_loaded(self, accepts: Callable[[str], bool]) -> str | None:
        """Returns the least loaded acceptable member of the least loaded process that has one."""
        passed = []
        chosen = None
        while chosen is None and self._by_load:
            load, process = heapq.heappop(self._by_load)
            actual = self._loads[process] / len(self.threads[process])
            if actual > load:
                heapq.heappush(self._by_load, (actual, process))
                continue
            passed.append((load, process))
            chosen = min(filter(accepts, self.threads[process]), key=self._load, default=None)
        for entry in passed:
            heapq.heappush(self._by_load, entry)
        return chosen

    def _load(self, member_id: str) -> int:
        return len(self.active[member_id]) + len(self.standby[member_id])

    def _give(self, task: TaskId, member_id: str, role: dict[str, list[TaskId]]) -> None:
        role[member_id].append(task)
        self._copies[task].append(member_id)
        self._loads[self._members[member_id].process_id] += 1


class _Quota:
    """Members get equally many active tasks. The remainder is spread over the processes by size, one per member."""

    def __init__(self, members: Mapping[str, AssignorMember], active: Mapping[str, list[TaskId]], more: int) -> None:
        self._members = members
        self._active = active
        self._base, self._rest = divmod(sum(map(len, active.values())) + more, len(members))
        sizes = Counter(member.process_id for member in members.values())
        self._rest_of = {process: -(-self._rest * size // len(members)) for process, size in sizes.items()}
        for member_id, tasks in active.items():
            if len(tasks) > self._base:
                self._use_rest(member_id)

    def has_room(self, member_id: str) -> bool:
        count = len(self._active[member_id])
        if count != self._base:
            return count < self._base
        return self._rest > 0 and self._rest_of[self._members[member_id].process_id] > 0

    def take(self, member_id: str) -> None:
        """Counts a task against the quota. Call it before the member is given the task."""
        if len(self._active[member_id]) == self._base:
            self._use_rest(member_id)

    def _use_rest(self, member_id: str) -> None:
        self._rest -= 1
        self._rest_of[self._members[member_id].process_id] -= 1
