"""The shapes in which a network can break, each as the set of routes that are broken. Pure.

A route has one direction, so a link that is broken completely appears as two routes.
"""

from collections.abc import Iterable, Mapping, Sequence

from campaigns.cluster.hosts import Route


def both_directions(some: Iterable[str], others: Iterable[str]) -> frozenset[Route]:
    """Separates each of these hosts from each of the others."""
    there = {Route(one, other) for one in some for other in others if one != other}
    return frozenset(there | {Route(route.receiver, route.sender) for route in there})


def isolation(host: str, hosts: Iterable[str]) -> frozenset[Route]:
    """The host can neither send nor receive."""
    return both_directions([host], hosts)


def inbound_break(host: str, hosts: Iterable[str]) -> frozenset[Route]:
    """The host receives nothing, but can still send."""
    return frozenset(Route(other, host) for other in hosts if other != host)


def outbound_break(host: str, hosts: Iterable[str]) -> frozenset[Route]:
    """The host cannot send, but still receives."""
    return frozenset(Route(host, other) for other in hosts if other != host)


def halves(order: Sequence[str]) -> frozenset[Route]:
    """Separates the first half of the hosts from the second. With an odd number, the second half is larger."""
    middle = len(order) // 2
    return both_directions(order[:middle], order[middle:])


def majority_ring(order: Sequence[str]) -> frozenset[Route]:
    """Each host reaches only its neighbours in a ring. With them it is a majority, and no two majorities are equal.

    It takes at least five hosts for anything to be broken.
    """
    count = len(order)
    reach = (count // 2 + 1) // 2  # to either side; with itself that makes a majority
    apart = {
        (order[one], order[other])
        for one in range(count)
        for other in range(count)
        if min((one - other) % count, (other - one) % count) > reach
    }
    return frozenset(Route(one, other) for one, other in apart)


def union(broken: Mapping[int, frozenset[Route]]) -> frozenset[Route]:
    """Returns the routes that any fault has broken. The keys are the numbers of the faults."""
    return frozenset().union(*broken.values())
