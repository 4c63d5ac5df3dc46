"""The shapes of network partitions: which hosts still reach each other."""

import pytest

from campaigns.cluster.broken_routes import (
    both_directions,
    halves,
    inbound_break,
    isolation,
    majority_ring,
    outbound_break,
    union,
)
from campaigns.cluster.hosts import Route

HOSTS = ["a", "b", "c", "d", "e", "f", "g"]


def senders_reaching(host: str, routes: frozenset[Route], hosts: list[str]) -> set[str]:
    """Whom the host hears, itself included."""
    return {other for other in hosts if other == host or Route(other, host) not in routes}


def test_isolation_is_both_directions_and_concerns_nobody_else() -> None:
    routes = isolation("a", HOSTS)
    assert routes == {Route("a", other) for other in HOSTS[1:]} | {Route(other, "a") for other in HOSTS[1:]}


def test_inbound_and_outbound_breaks_are_the_two_halves_of_isolation() -> None:
    assert senders_reaching("a", inbound_break("a", HOSTS), HOSTS) == {"a"}
    assert all(senders_reaching(other, inbound_break("a", HOSTS), HOSTS) == set(HOSTS) for other in HOSTS[1:])
    assert senders_reaching("a", outbound_break("a", HOSTS), HOSTS) == set(HOSTS)
    assert all("a" not in senders_reaching(other, outbound_break("a", HOSTS), HOSTS) for other in HOSTS[1:])
    assert inbound_break("a", HOSTS) | outbound_break("a", HOSTS) == isolation("a", HOSTS)


def test_halves_hear_themselves_alone() -> None:
    routes = halves(HOSTS)
    assert senders_reaching("a", routes, HOSTS) == {"a", "b", "c"}
    assert senders_reaching("g", routes, HOSTS) == {"d", "e", "f", "g"}


@pytest.mark.parametrize("count", range(5, 11))
def test_in_a_ring_each_reaches_a_majority_and_no_two_the_same(count: int) -> None:
    hosts = [chr(ord("a") + number) for number in range(count)]
    routes = majority_ring(hosts)
    reached = [frozenset(senders_reaching(host, routes, hosts)) for host in hosts]
    assert all(len(majority) > count // 2 for majority in reached)
    assert all(len(majority) < count for majority in reached)
    assert len(set(reached)) == count
    assert routes == {Route(route.receiver, route.sender) for route in routes}


def test_both_directions_leaves_a_host_its_way_to_itself() -> None:
    assert both_directions(["a"], ["a", "b"]) == {Route("a", "b"), Route("b", "a")}


def test_what_one_fault_broke_stays_broken_when_another_heals() -> None:
    broken = {1: isolation("a", HOSTS), 2: outbound_break("b", HOSTS)}
    broken[1] = frozenset()
    assert union(broken) == outbound_break("b", HOSTS)
    assert union({}) == frozenset()
