"""How a member of a streams group gets from the tasks that it holds to its target assignment (KIP-1071). Pure.

    from                      to                 when
    any                       UNREVOKED_TASKS    it runs tasks that its target lacks; its epoch stays
    STABLE, UNRELEASED_TASKS  UNRELEASED_TASKS   nothing to give up; others still hold tasks of its target
    STABLE, UNRELEASED_TASKS  STABLE             nothing to give up; it has all of its target
    UNREVOKED_TASKS           any                its heartbeat reports tasks without those that it had to give up

A task is active in one member at most, and a process has it in one member at most, because all threads of a process
share the task's directory. A member holds a task until its own heartbeat no longer reports it, or it is fenced.

A standby task that must become active in the same member is not revoked first. It keeps running until the active task
is free, and then changes its role, so that even state in memory is kept.
"""

from collections.abc import Set
from dataclasses import replace

from .records import CurrentAssignment, MemberState
from .state import StreamsGroupState
from .topology import TaskId, Tasks


def reconcile(state: StreamsGroupState, member_id: str, owned: Tasks | None) -> CurrentAssignment:
    """Returns the member's assignment after its next step towards the target.

    :param owned: the tasks that its heartbeat reports; None if it reports nothing about them.
    """
    held = state.current(member_id)
    target = state.target(member_id)
    epoch = state.assignment_epoch
    if held.is_reconciled_to(epoch) or _runs_any(owned, held.revoking_active.keys() | held.revoking_standby):
        return held
    active = {task: since for task, since in held.active.items() if task in target.active}
    standby = held.standby & (target.standby | target.active)
    lost_active = {task: since for task, since in held.active.items() if task not in active}
    lost_standby = held.standby - standby
    if _runs_any(owned, lost_active.keys() | lost_standby):
        revoking = replace(held, revoking_active=lost_active, revoking_standby=lost_standby)
        return replace(revoking, state=MemberState.UNREVOKED_TASKS, active=active, standby=standby)
    free = _free(state, member_id, Tasks(target.active.difference(active), target.standby - standby))
    active |= dict.fromkeys(free.active, epoch)
    standby = (standby | free.standby) - free.active
    has_all = Tasks(frozenset(active), standby) == target
    next_state = MemberState.STABLE if has_all else MemberState.UNRELEASED_TASKS
    return CurrentAssignment(epoch, held.previous_member_epoch, next_state, active, standby)


def _runs_any(owned: Tasks | None, tasks: Set[TaskId]) -> bool:
    """Returns True if the member runs any of the tasks, in either role.

    It may not have heard that a standby task became active. Without a report it runs them all.
    """
    return bool(tasks) and (owned is None or not (tasks.isdisjoint(owned.active) and tasks.isdisjoint(owned.standby)))


def _free(state: StreamsGroupState, member_id: str, wanted: Tasks) -> Tasks:
    """Returns the wanted tasks that no other member blocks."""
    process_id = state.members[member_id].process_id
    active, standby = wanted
    for other_id, other in state.members.items():
        if other_id != member_id and (active or standby):
            held = state.current(other_id).held
            active -= held.active
            if other.process_id == process_id:
                active -= held.standby
                standby -= held.active | held.standby
    return Tasks(active, standby)
