"""Compares two views of a cluster, and says what happened in between, and why. Pure.

If many partitions change in the same way, they are one event: the failure of a broker is one thing, not fifty.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from ...base.wording import partition_list
from .problem_events import problem_events
from .view import CUT_OFF, BrokerView, ClusterView, Event, PartitionView

_KINDS: Final = ("leader", "moved", "left", "joined")
"""What can happen to partitions, in the order in which it is reported."""


def events_between(old: ClusterView, new: ClusterView) -> list[Event]:
    """Returns what happened, in the order in which it makes sense."""
    return [
        *_processes(old, new),
        *_controller(old, new),
        *_brokers(old, new),
        *_topics(old, new),
        *problem_events(old.reported, new.reported),
        *_partitions(old, new),
    ]


# --- nodes ---------------------------------------------------------------------------------------------------------

_PROCESSES: Final = {
    "down": ("bad", "was stopped or killed", "Its connections broke, so the other nodes know at once.", None),
    "paused": (
        "bad",
        "was paused",
        "Its connections stay open, as if the machine hung. The others notice only because it is silent.",
        None,
    ),
    CUT_OFF: (
        "bad",
        "was cut off from the other nodes",
        "It is running, but no other node can reach it, so others lead in its place. It cannot acknowledge the records "
        "that clients still send to it: no follower copies them, and it needs a controller to shrink the ISR.",
        10,
    ),
    "running": ("good", "is running again", "It must register and fetch what it has missed before it can lead.", None),
}
_IS_BACK: Final = (
    "good",
    "reaches the other nodes again",
    "It learns of the new leaders and their higher epochs, and follows them. Records that it took in the meantime, and "
    "could not acknowledge, are removed from its log.",
    12,
)


def _processes(old: ClusterView, new: ClusterView) -> Iterator[Event]:
    """Yields the events for processes whose state has changed.

    A broker and a controller that share a process fail together, so that is one event.
    """
    before = {broker.broker_id: broker.process for broker in old.brokers}
    for broker in new.brokers:
        was, now = before.get(broker.broker_id), broker.process
        if _has_changed(was, now):
            kind, verb, why, rule = _IS_BACK if (was, now) == (CUT_OFF, "running") else _PROCESSES[now or ""]
            name = "Node" if broker.broker_id in new.combined else "Broker"
            lesson = "cut-off" if CUT_OFF in (was, now) else "fencing"
            yield Event(kind, f"{name} {broker.broker_id} {verb}", why, lesson, rule)
    for node_id, now in new.controllers.items():
        was = old.controllers.get(node_id)
        if node_id not in new.combined and _has_changed(was, now):
            kind, verb, *_ = _IS_BACK if (was, now) == (CUT_OFF, "running") else _PROCESSES[now or ""]
            why = (
                "The metadata can change only while a majority of the controllers are running and can reach each other."
            )
            yield Event(kind, f"Controller {node_id} {verb}", why, "controllers")


def _has_changed(was: str | None, now: str | None) -> bool:
    return was != now and was in _PROCESSES and now in _PROCESSES


def _controller(old: ClusterView, new: ClusterView) -> Iterator[Event]:
    if new.controller_id is None:
        if old.controller_id is not None:
            yield Event(
                "bad",
                "There is no active controller",
                "The controllers can elect one if a majority of them are running. Until then, no failed leader is "
                "replaced. If a replica in the ISR is also down, writes with acks=all wait, because only a controller "
                "can remove it.",
                "controllers",
                10,
            )
    elif (old.controller_id, old.controller_epoch) != (new.controller_id, new.controller_epoch):
        yield Event(
            "info",
            f"Controller {new.controller_id} is now active",
            f"A majority of the controllers voted for it in Raft term {new.controller_epoch}. The controller of an "
            "earlier term can no longer change anything.",
            "controllers",
            11,
        )


def _brokers(old: ClusterView, new: ClusterView) -> Iterator[Event]:
    before = {broker.broker_id: broker for broker in old.brokers}
    for broker in new.brokers:
        was = before.get(broker.broker_id)
        if was is None:
            yield Event(
                "info", f"Broker {broker.broker_id} is new", "It has registered with the controllers.", "fencing"
            )
        elif broker.fenced != was.fenced:
            yield _fenced(broker) if broker.fenced else _unfenced(broker)
        elif broker.in_controlled_shutdown and not was.in_controlled_shutdown:
            yield Event(
                "info",
                f"Broker {broker.broker_id} is shutting down",
                "It first hands its partitions over to other brokers, and serves clients until that is done.",
                "fencing",
                26,
            )


def _fenced(broker: BrokerView) -> Event:
    return Event(
        "bad",
        f"Broker {broker.broker_id} was fenced",
        "Its heartbeats have stopped. A fenced broker cannot lead, and is removed from the ISRs.",
        "fencing",
        7,
    )


def _unfenced(broker: BrokerView) -> Event:
    return Event(
        "good",
        f"Broker {broker.broker_id} is serving again",
        "It knows what the controllers have decided, so they let it take part again. It follows other leaders for "
        "now, and gets its own partitions back within minutes.",
        "fencing",
        20,
    )


# --- partitions ----------------------------------------------------------------------------------------------------


def _topics(old: ClusterView, new: ClusterView) -> Iterator[Event]:
    if new.partitions is old.partitions:
        return
    before, after = ({partition.topic for partition in view.partitions} for view in (old, new))
    if not old.left_out and not new.left_out:
        for topic in sorted(after - before):
            yield Event(
                "info", f"Topic {topic} was created", "Its partitions were spread over the brokers.", "partitions"
            )
        for topic in sorted(before - after):
            yield Event("info", f"Topic {topic} was deleted", "The brokers delete its records.", "partitions")


def _partitions(old: ClusterView, new: ClusterView) -> Iterator[Event]:
    if new.partitions is old.partitions:
        return  # as nearly always, and there may be thousands
    before = {partition.name: partition for partition in old.partitions}
    alive = {broker.broker_id for broker in new.brokers if not broker.fenced}
    groups: dict[tuple[object, ...], list[PartitionView]] = defaultdict(list)
    for partition in new.partitions:
        was = before.get(partition.name)
        if was is None:
            continue
        if partition.leader != was.leader:
            groups["leader", _how(was, partition, alive), was.leader, partition.leader].append(partition)
        if set(was.replicas) - set(partition.replicas):
            groups["moved", was.replicas, partition.replicas].append(partition)
        if left := (set(was.isr) - set(partition.isr)) & set(partition.replicas):
            groups["left", tuple(sorted(left))].append(partition)
        if joined := set(partition.isr) - set(was.isr):
            groups["joined", tuple(sorted(joined))].append(partition)
    for key, partitions in sorted(groups.items(), key=lambda group: _KINDS.index(str(group[0][0]))):
        if key[0] == "leader":
            yield _new_leader(str(key[1]), key[2], key[3], partitions)
        elif key[0] == "moved":
            yield _moved(key[1], key[2], partitions)
        elif key[0] == "left":
            yield _left_isr(key[1], partitions)
        else:
            yield _joined_isr(key[1], partitions)


def _how(was: PartitionView, now: PartitionView, alive: set[int]) -> str:
    """Returns how the new leader got its role."""
    if now.leader is None:
        return "none"
    if now.unclean_leader_epoch > was.leader_epoch:
        return "unclean"
    if now.leader not in (*was.isr, *was.eligible):
        return "compared"
    if was.leader is None:
        return "back"
    return "preferred" if now.leader == now.replicas[0] and was.leader in alive else "elected"


def _new_leader(how: str, was: object, leader: object, partitions: list[PartitionView]) -> Event:
    names = _names(partitions)
    if how == "none":
        return Event(
            "bad",
            f"{names}: no leader",
            f"Broker {was} is gone, and no running replica is sure to have every acknowledged record. Clients wait: a "
            "leader that lacks records would lose them.",
            "leader",
            3,
        )
    if how == "unclean":
        return Event(
            "bad",
            f"{names}: broker {leader} leads after an unclean election",
            "No replica in sync was left, and the topic allows another one to lead. Acknowledged records may be lost.",
            "leader",
            3,
        )
    if how == "compared":
        return Event(
            "good",
            f"{names}: broker {leader} leads, because it has the best log",
            "No replica was known to be in sync, so the controllers compared their logs.",
            "waiting",
        )
    if how == "preferred":
        return Event(
            "info",
            f"{names}: broker {leader} leads again instead of broker {was}",
            "It is the preferred leader: the first in the list of replicas. This keeps the work spread evenly.",
            "leader",
        )
    epoch, *other_epochs = {partition.leader_epoch for partition in partitions}
    raised = "The leader epoch of each partition went up" if other_epochs else f"The leader epoch went up to {epoch}"
    return Event(
        "good",
        f"{names}: broker {leader} leads now" + ("" if was is None else f" instead of broker {was}"),
        f"Broker {leader} was in sync, so it has every acknowledged record. {raised}, so the other brokers ignore "
        "anything that an old leader still sends.",
        "epoch",
        1,
    )


def _moved(before: object, after: object, partitions: list[PartitionView]) -> Event:
    return Event(
        "info",
        f"{_names(partitions)}: now on {_brokers_named(after)} instead of {_brokers_named(before)}",
        "Somebody has moved it. The old replicas were removed only when the new ones had every record.",
        "partitions",
    )


def _left_isr(brokers: object, partitions: list[PartitionView]) -> Event:
    who = _brokers_named(brokers)
    return Event(
        "bad",
        f"{_names(partitions)}: {who} left the ISR",
        f"The leader acknowledges a record when all in-sync replicas (ISR) have it, and now no longer waits for {who}. "
        "Writes with acks=all succeed only if enough replicas are left (min.insync.replicas).",
        "isr",
        9,
    )


def _joined_isr(brokers: object, partitions: list[PartitionView]) -> Event:
    who = _brokers_named(brokers)
    return Event(
        "good",
        f"{_names(partitions)}: {who} joined the ISR",
        f"After catching up, {who} must now receive each record before the leader acknowledges it.",
        "isr",
        8,
    )


def _brokers_named(brokers: object) -> str:
    assert isinstance(brokers, tuple)
    noun = "brokers" if len(brokers) > 1 else "broker"
    return f"{noun} {' and '.join(map(str, brokers))}"


def _names(partitions: list[PartitionView]) -> str:
    return partition_list([partition.name for partition in partitions])
