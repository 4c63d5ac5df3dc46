"""Faults of the hosts that nodes run on: broken and slow links, full disks and wrong clocks. They need `own_hosts`."""

from collections.abc import Callable
from typing import Any, Final

from klamm.deploy.machine.layout import BROKER

from campaigns.cluster.broken_routes import (
    both_directions,
    halves,
    inbound_break,
    isolation,
    majority_ring,
    outbound_break,
)
from campaigns.cluster.cluster import CLIENT_HOST, Cluster
from campaigns.cluster.hosts import Route
from campaigns.faults.injector import Injection
from campaigns.faults.nodes import a_led_partition
from campaigns.faults.plan import FaultKind

_CLOCK_SHIFTS_S: Final = (-3600, -120, -30, -5, 5, 30, 120, 3600)
_FREE_BYTES_MAX: Final = 300_000
_LINK_SPEEDS_MBIT: Final = (1, 2, 10, 1000)


def _isolate_node(fault: Injection[Any]) -> None:
    node, hosts = fault.random.choice(fault.cluster.member_specs).name, _hosts(fault)
    _break(fault, node, f"isolated from {', '.join(host for host in hosts if host != node)}", isolation(node, hosts))


def _break_one_direction(fault: Injection[Any]) -> None:
    node, hosts = fault.random.choice(fault.cluster.member_specs).name, _hosts(fault)
    others = ", ".join(host for host in hosts if host != node)
    if fault.random.random() < 0.5:
        _break(fault, node, f"receives nothing from {others}", inbound_break(node, hosts))
    else:
        _break(fault, node, f"cannot send to {others}", outbound_break(node, hosts))


def _split_into_halves(fault: Injection[Any]) -> None:
    hosts = _hosts(fault)
    middle = len(hosts) // 2
    _break(fault, "all nodes", f"{', '.join(hosts[:middle])} | {', '.join(hosts[middle:])}", halves(hosts))


def _split_into_ring(fault: Injection[Any]) -> None:
    hosts = _hosts(fault)
    _break(fault, "all nodes", f"a ring of {', '.join(hosts)}", majority_ring(hosts))


def _separate_leader_from_controllers(fault: Injection[Any]) -> None:
    leader = f"{BROKER}-{a_led_partition(fault).leader_id}"
    controllers = [node.name for node in fault.cluster.layout.controllers]
    _break(fault, leader, "its followers still reach it", both_directions([leader], controllers))


def _separate_leader_from_followers(fault: Injection[Any]) -> None:
    partition = a_led_partition(fault)
    leader = f"{BROKER}-{partition.leader_id}"
    followers = [f"{BROKER}-{replica}" for replica in partition.replicas if replica != partition.leader_id]
    _break(fault, leader, f"isolated from {', '.join(followers)}", both_directions([leader], followers))


def _hosts(fault: Injection[Any]) -> list[str]:
    """Returns the hosts that a break affects, in random order. Half of the breaks affect the clients, too."""
    hosts = [node.name for node in fault.cluster.member_specs]
    if fault.random.random() < 0.5:
        hosts.append(CLIENT_HOST)
    return fault.random.sample(hosts, len(hosts))


def _break(fault: Injection[Any], target: str, detail: str, routes: frozenset[Route]) -> None:
    fault.begin(target, detail)
    try:
        fault.testbed.break_routes(fault.planned.number, routes)
        fault.wait()
    finally:
        fault.testbed.break_routes(fault.planned.number, frozenset())


def _slow_link(fault: Injection[Any]) -> None:
    node = fault.random.choice(fault.cluster.member_specs).name
    severity = fault.random.random()
    delay_ms = int(20 + 280 * severity)
    loss = 0.03 * severity
    mbit = fault.random.choice(_LINK_SPEEDS_MBIT)
    with fault.testbed.exclusive(f"the link of {node}"):
        fault.begin(node, f"{mbit} Mbit/s, {delay_ms} ms of delay, {loss:.1%} lost")
        with fault.cluster.network.slow_down(node, delay_ms=delay_ms, loss=loss, mbit=mbit):
            fault.wait()


def _fill_disk(fault: Injection[Any]) -> None:
    node = fault.random.choice(fault.cluster.first_brokers).name
    disk, free_bytes = fault.cluster.disks[node], fault.random.randint(0, _FREE_BYTES_MAX)
    # With two full disks, no partition would accept writes. That is correct, but tests nothing more.
    with fault.testbed.exclusive("the disks"):
        fault.begin(node, f"{free_bytes} bytes left")
        try:
            disk.fill(free_bytes)
            fault.wait()
        finally:
            disk.free()


def _move_clock(fault: Injection[Any]) -> None:
    node, clocks = fault.random.choice(fault.cluster.member_specs).name, fault.cluster.clocks
    assert clocks is not None
    with fault.testbed.exclusive(f"the clock of {node}"):
        seconds = fault.random.choice(_CLOCK_SHIFTS_S)
        fault.begin(node, f"{seconds:+d} s")
        try:
            clocks.set(node, seconds)
            fault.wait()
        finally:
            clocks.set(node, 0)


def _needs(condition: Callable[[Cluster], object], reason: str) -> Callable[[Cluster], str | None]:
    return lambda cluster: None if condition(cluster) else reason


_LINKS: Final = _needs(lambda cluster: cluster.network.has_links, "there are no links on loopback")
_TMPFS: Final = _needs(lambda cluster: all(disk.can_fill for disk in cluster.disks.values()), "cannot mount a tmpfs")
_FAKETIME: Final = _needs(
    lambda cluster: cluster.clocks and cluster.clocks.can_shift, "libfaketime is missing, or fails with this Python"
)

HOST_FAULTS: Final = (
    FaultKind("isolate-node", _isolate_node, (2.0, 15.0), obstacle=_LINKS),
    FaultKind("cut-one-direction", _break_one_direction, (2.0, 15.0), obstacle=_LINKS),
    FaultKind("cut-into-halves", _split_into_halves, (2.0, 12.0), obstacle=_LINKS),
    FaultKind("cut-into-ring", _split_into_ring, (3.0, 15.0), obstacle=_LINKS),
    FaultKind("cut-leader-from-controllers", _separate_leader_from_controllers, (3.0, 15.0), weight=2, obstacle=_LINKS),
    FaultKind("cut-leader-from-followers", _separate_leader_from_followers, (3.0, 15.0), obstacle=_LINKS),
    FaultKind("slow-link", _slow_link, (4.0, 15.0), obstacle=_LINKS),
    FaultKind("fill-disk", _fill_disk, (4.0, 15.0), obstacle=_TMPFS),
    FaultKind("move-clock", _move_clock, (3.0, 15.0), obstacle=_FAKETIME),
)
