"""How a member of a consumer group gets from what it owns to its target assignment (KIP-848). Pure.

    from                   to                     when
    STABLE                 UNREVOKED_PARTITIONS   there is a newer target, and it must give partitions up first
    STABLE, UNRELEASED_*   UNRELEASED_PARTITIONS  nothing to give up; some of its target still belongs to others
    STABLE, UNRELEASED_*   STABLE                 nothing to give up; all of its target is its own
    UNRELEASED_PARTITIONS  UNREVOKED_PARTITIONS   the target has changed again, and it must give partitions up
    UNREVOKED_PARTITIONS   any                    its heartbeat reports partitions without those it had to give up

A partition is given to a member only when no other member holds it (rule 22). A member that must give up a partition
holds it, as pending revocation, until its own heartbeat no longer reports it, or until the member is fenced.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace

from ....proto.identifiers import TopicId
from ..group_request import Partitions
from .member import ConsumerGroupMember, MemberState
from .records import NOTHING_HELD, Assignment, HeldPartitions

_NOTHING: frozenset[int] = frozenset()

type IsFree = Callable[[TopicId, int], bool]
"""True if no member holds this partition."""


def reconcile(
    member: ConsumerGroupMember, target_epoch: int, target: Assignment, is_free: IsFree, owned: Partitions | None
) -> ConsumerGroupMember | None:
    """Returns the member after its next step towards the target; the same object if it cannot move.

    :param owned: the partitions that the member's heartbeat reports; None if it reports nothing about them.
    :return: None if a newer coordinator left the member in an unknown state: it must join again.
    """
    if member.state is MemberState.STABLE:
        if member.member_epoch == target_epoch:
            return member
        return _next(member, member.member_epoch, target_epoch, target, is_free, owned)
    if member.state is MemberState.UNREVOKED_PARTITIONS:
        if _owns_any(owned, member.partitions_pending_revocation):
            return member
        return _next(member, member.member_epoch + 1, target_epoch, target, is_free, owned)
    if member.state is MemberState.UNRELEASED_PARTITIONS:
        return _next(member, member.member_epoch, target_epoch, target, is_free, owned)
    if owned is None or any(owned.values()):
        return None
    return _next(member, target_epoch, target_epoch, target, is_free, owned)


def _owns_any(owned: Partitions | None, partitions: HeldPartitions) -> bool:
    """Returns True if the member still owns any of the partitions.

    A member that reports nothing counts as their owner.
    """
    if owned is None:
        return True
    return any(not partitions.get(topic_id, {}).keys().isdisjoint(numbers) for topic_id, numbers in owned.items())


def _next(
    member: ConsumerGroupMember,
    member_epoch: int,
    target_epoch: int,
    target: Assignment,
    is_free: IsFree,
    owned: Partitions | None,
) -> ConsumerGroupMember:
    kept: dict[TopicId, Mapping[int, int]] = {}
    to_revoke: dict[TopicId, Mapping[int, int]] = {}
    to_assign: dict[TopicId, Mapping[int, int]] = {}
    unreleased = False
    for topic_id in {**target, **member.assigned_partitions}:
        wanted = target.get(topic_id, _NOTHING)
        assigned = member.assigned_partitions.get(topic_id, {})
        missing = wanted - assigned.keys()
        free = {partition: target_epoch for partition in missing if is_free(topic_id, partition)}
        unreleased = unreleased or len(free) < len(missing)
        stays = {partition: epoch for partition, epoch in assigned.items() if partition in wanted}
        goes = {partition: epoch for partition, epoch in assigned.items() if partition not in wanted}
        for partitions, into in ((stays, kept), (goes, to_revoke), (free, to_assign)):
            if partitions:
                into[topic_id] = partitions
    if to_revoke and _owns_any(owned, to_revoke):
        return _moved(member, member_epoch, MemberState.UNREVOKED_PARTITIONS, kept, to_revoke)
    state = MemberState.UNRELEASED_PARTITIONS if unreleased else MemberState.STABLE
    for topic_id, handed in to_assign.items():
        kept[topic_id] = {**kept.get(topic_id, {}), **handed}
    return _moved(member, target_epoch, state, kept, NOTHING_HELD)


def _moved(
    member: ConsumerGroupMember, epoch: int, state: MemberState, assigned: HeldPartitions, pending: HeldPartitions
) -> ConsumerGroupMember:
    """Returns the member after a step. The previous epoch becomes the one before this step, even if that is the same.

    So an older epoch no longer counts as that of a lost answer.
    """
    moved = replace(
        member,
        member_epoch=epoch,
        state=state,
        assigned_partitions=assigned,
        partitions_pending_revocation=pending,
    )
    return member if moved == member else replace(moved, previous_member_epoch=member.member_epoch)
