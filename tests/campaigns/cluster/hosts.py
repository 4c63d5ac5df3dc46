"""Gives each node and the clients a host of their own in the test network (harness/network/), or else on loopback.

The campaign itself is on a further host, which no fault affects.
"""

import sys
from collections.abc import Sequence
from contextlib import ExitStack
from typing import Final, NamedTuple

from harness.network.lab import Lab
from harness.own_network import is_in_own_network

_MTU: Final = 9000


class Route(NamedTuple):
    """The direction from one host to another, by their names."""

    sender: str
    receiver: str


class Network:
    """The hosts of a campaign by their names. Without a lab, all of them are this machine, and have no links."""

    def __init__(self, hosts: Sequence[str], *, loopback: bool) -> None:
        """Creates a lab, unless `loopback` is set or this process is not in a network of its own."""
        self._numbers = {host: number for number, host in enumerate(hosts, start=1)}
        self._lab = None if loopback or not is_in_own_network() else Lab(len(hosts), round_trip_ms=0, mtu=_MTU)
        self._broken: dict[Route, ExitStack] = {}

    @property
    def has_links(self) -> bool:
        """True if links can be broken and slowed down."""
        return self._lab is not None

    def address(self, host: str) -> str:
        """Returns the address that the host's programs listen on."""
        return "127.0.0.1" if self._lab is None else self._lab.address(self._numbers[host])

    def command(self, host: str, command: Sequence[str]) -> list[str]:
        """Returns the command that runs `command` on the host."""
        return list(command) if self._lab is None else self._lab.command(self._numbers[host], command)

    def set_broken_routes(self, routes: frozenset[Route]) -> None:
        """Breaks these routes, and restores all others."""
        for route in self._broken.keys() - routes:
            self._broken.pop(route).close()
        for route in routes - self._broken.keys():
            self._broken[route] = self._links().break_links(
                self._numbers[route.sender], self._numbers[route.receiver], one_way=True
            )

    def slow_down(self, host: str, *, delay_ms: int, loss: float, mbit: float) -> ExitStack:
        """Impairs what the host sends, until the result is closed."""
        return self._links().impair(
            self._numbers[host],
            self._numbers.values(),
            one_way=True,
            delay_ms=delay_ms,
            jitter_ms=delay_ms / 3,
            loss=loss,
            mbit=mbit,
        )

    def close(self) -> None:
        """Removes the hosts."""
        if self._lab is not None:
            self._lab.close()

    def _links(self) -> Lab:
        assert self._lab is not None, "there are no links on loopback"
        return self._lab


def python_on(network: Network, host: str, *arguments: str) -> list[str]:
    """Returns a command that runs this Python on the host."""
    return network.command(host, [sys.executable, "-P", *arguments])
