"""Gives each node and the clients a host of their own: network namespaces on one bridge, or else plain loopback.

To cut a route, the sender gets a neighbour entry with a hardware address that nobody has. Its packets then vanish, as
on a cut wire, and connections hang until they time out. A blackhole route would be the obvious way, but it makes `send`
fail at once, which a cut wire does not. A packet filter would work too, but this needs only iproute2.

The campaign itself reaches all nodes through the bridge, from outside the namespaces, and is never cut off.
"""

from __future__ import annotations

import fcntl
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from campaigns.cluster.shell_command import ShellCommandError, run, succeeds

NAME_PREFIX: Final = "klamm-chaos-"
"""The name of a namespace continues with the campaign's pid and the host's name."""
_LINK_PREFIX: Final = "kc"
"""For the bridge and its links. It is short because the kernel allows only 15 characters."""
_NOBODY: Final = "02:6b:00:00:ff:ff"
_DEVICE: Final = "eth0"
_LOCK: Final = "klamm-chaos.lock"


class Route(NamedTuple):
    """The direction from one host to another, by their names."""

    sender: str
    receiver: str


class Network(Protocol):
    """Where the hosts of a campaign are, and what can be done to the links between them."""

    can_cut: bool
    slow_link: str | None
    """Describes how links are slowed down here, or is None if they cannot be."""

    def address(self, host: str) -> str:
        """The address that the host's programs listen on."""

    def command(self, host: str, command: Sequence[str]) -> list[str]:
        """The command that runs `command` on the host."""

    def set_cuts(self, routes: frozenset[Route]) -> None:
        """Cuts these routes, and restores all others."""

    def slow_down(self, host: str, severity: float) -> str:
        """Slows down what the host sends, with a severity from 0.0 to 1.0. Returns a description."""

    def speed_up(self, host: str) -> None:
        """Undoes `slow_down`."""

    def close(self) -> None:
        """Removes everything that was created."""


class LoopbackNetwork:
    """All hosts are this machine."""

    can_cut = False
    slow_link: str | None = None

    def address(self, host: str) -> str:
        return "127.0.0.1"

    def command(self, host: str, command: Sequence[str]) -> list[str]:
        return list(command)

    def set_cuts(self, routes: frozenset[Route]) -> None:
        if routes:
            raise ShellCommandError("there are no links to cut on loopback")

    def slow_down(self, host: str, severity: float) -> str:
        raise ShellCommandError("there are no links to slow down on loopback")

    def speed_up(self, host: str) -> None:
        return

    def close(self) -> None:
        return


class NamespaceNetwork:
    """One network namespace for each host. It needs root."""

    can_cut = True

    def __init__(self, hosts: Sequence[str], *, owner: int | None = None) -> None:
        """:raises ShellCommandError: it cannot be created here; nothing of it remains"""
        self.owner = os.getpid() if owner is None else owner  # the pid in the names of links and namespaces
        self._numbers = {host: number for number, host in enumerate(hosts, start=2)}
        self._cuts: frozenset[Route] = frozenset()
        self._bridge = f"{_LINK_PREFIX}{self.owner}"
        try:
            self._subnet = self._make_bridge()
            self._make_hosts()
        except ShellCommandError:
            self.close()
            raise
        first = hosts[0]
        netem = ["tc", "-n", self._namespace(first), "qdisc", "replace", "dev", _DEVICE, "root", "netem"]
        self._has_netem = succeeds([[*netem, "delay", "1ms"]])
        narrow = [*netem[:-1], "tbf", "rate", "1mbit", "burst", "8kb", "latency", "1s"]
        has_tbf = self._has_netem or succeeds([narrow])
        self.slow_link: str | None = (
            "netem: delay and loss" if self._has_netem else "tbf: a narrow link (no netem here)" if has_tbf else None
        )
        self.speed_up(first)

    def address(self, host: str) -> str:
        return f"{self._subnet}.{self._numbers[host]}"

    def command(self, host: str, command: Sequence[str]) -> list[str]:
        # `ip netns exec` replaces itself with the command, so the pid stays the same.
        return ["ip", "netns", "exec", self._namespace(host), *command]

    def set_cuts(self, routes: frozenset[Route]) -> None:
        for sender in self._numbers:
            changed = [route for route in routes ^ self._cuts if route.sender == sender]
            if changed:
                lines = [self._neighbour(route.receiver, dead=route in routes) for route in changed]
                run("ip", "-n", self._namespace(sender), "-batch", "-", standard_input="\n".join(lines) + "\n")
        self._cuts = routes

    def slow_down(self, host: str, severity: float) -> str:
        qdisc = ["tc", "-n", self._namespace(host), "qdisc", "replace", "dev", _DEVICE, "root"]
        if self._has_netem:
            delay_ms, loss = int(20 + 280 * severity), round(3 * severity, 1)
            run(*qdisc, "netem", "delay", f"{delay_ms}ms", f"{delay_ms // 3}ms", "loss", f"{loss}%")
            return f"{delay_ms} ms of delay, {loss} % lost"
        kilobits = int(2000 - 1800 * severity)
        run(*qdisc, "tbf", "rate", f"{kilobits}kbit", "burst", "8kb", "latency", "800ms")
        return f"{kilobits} kbit/s"

    def speed_up(self, host: str) -> None:
        # tc fails if the link was not slow, which is fine.
        succeeds([["tc", "-n", self._namespace(host), "qdisc", "del", "dev", _DEVICE, "root"]])

    def close(self) -> None:
        remove_links_and_namespaces(self.owner)

    def _make_bridge(self) -> str:
        """Creates the bridge in a free /24 network, and returns the first three numbers of its addresses."""
        lock = os.open(Path(tempfile.gettempdir()) / _LOCK, os.O_CREAT | os.O_RDWR)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX)  # another campaign may be looking for a free network just now
            subnet = _free_subnet()
            run("ip", "link", "add", self._bridge, "type", "bridge")
            run("ip", "address", "add", f"{subnet}.1/24", "dev", self._bridge)
            run("ip", "link", "set", self._bridge, "up")
        finally:
            os.close(lock)
        return subnet

    def _make_hosts(self) -> None:
        for host, number in self._numbers.items():
            namespace, link = self._namespace(host), f"{self._bridge}n{number}"
            run("ip", "netns", "add", namespace)
            run("ip", "link", "add", link, "type", "veth", "peer", "name", _DEVICE, "netns", namespace)
            run("ip", "link", "set", link, "master", self._bridge, "up")
            lines = [
                f"link set {_DEVICE} address {_hardware_address(number)} up",
                f"address add {self._subnet}.{number}/24 dev {_DEVICE}",
                "link set lo up",
                *(self._neighbour(other, dead=False) for other in self._numbers if other != host),
            ]
            run("ip", "-n", namespace, "-batch", "-", standard_input="\n".join(lines) + "\n")

    def _neighbour(self, host: str, *, dead: bool) -> str:
        lladdr = _NOBODY if dead else _hardware_address(self._numbers[host])
        return f"neighbour replace {self.address(host)} lladdr {lladdr} dev {_DEVICE} nud permanent"

    def _namespace(self, host: str) -> str:
        return f"{NAME_PREFIX}{self.owner}-{host}"


def make_network(hosts: Sequence[str], *, loopback: bool) -> tuple[Network, str]:
    """Returns namespaces if the machine allows them and loopback otherwise, with a description."""
    if loopback:
        return LoopbackNetwork(), "loopback"
    if os.geteuid() != 0:
        return LoopbackNetwork(), "loopback, because network namespaces need root"
    try:
        network = NamespaceNetwork(hosts)
    except ShellCommandError as error:
        return LoopbackNetwork(), f"loopback, because network namespaces failed: {error}"
    slow = network.slow_link or "links cannot be slowed down here"
    return network, f"{len(hosts)} network namespaces on one bridge; slow links by {slow}"


def owners_of_leftovers() -> set[int]:
    """Returns the pids of the campaigns, running or not, that have namespaces or links."""
    owners = {match.group(1) for name in _links() if (match := re.fullmatch(rf"{_LINK_PREFIX}(\d+)(n\d+)?", name))}
    owners |= {name[len(NAME_PREFIX) :].partition("-")[0] for name in _namespaces()}
    return {int(owner) for owner in owners if owner.isdigit()}


def remove_links_and_namespaces(owner: int) -> None:
    """Removes the bridge, the links and the namespaces of the campaign with this pid."""
    # Links are deleted explicitly, because a deleted namespace keeps them as long as it has a broken connection.
    for link in _links():
        if re.fullmatch(rf"{_LINK_PREFIX}{owner}(n\d+)?", link):
            succeeds([["ip", "link", "delete", link]])  # it may have vanished in the meantime
    for namespace in _namespaces():
        if namespace.startswith(f"{NAME_PREFIX}{owner}-"):
            run("ip", "netns", "delete", namespace)


def _links() -> list[str]:
    return sorted(path.name for path in Path("/sys/class/net").glob(f"{_LINK_PREFIX}*"))


def _namespaces() -> list[str]:
    try:
        listed = run("ip", "netns", "list")
    except ShellCommandError:
        return []  # without iproute2 or the permission to use it, no campaign can have created any
    return [line.split()[0] for line in listed.splitlines() if line.startswith(NAME_PREFIX)]


def python_on(network: Network, host: str, *arguments: str) -> list[str]:
    """A command that runs this Python on the host."""
    return network.command(host, [sys.executable, "-P", *arguments])


def _hardware_address(number: int) -> str:
    return f"02:6b:00:00:00:{number:02x}"


def _free_subnet() -> str:
    """Returns the first three numbers of a /24 network that no link of this machine uses."""
    used = subprocess.run(["ip", "-4", "address"], capture_output=True, text=True, check=False).stdout
    for third in range(256):
        if f"10.77.{third}." not in used:
            return f"10.77.{third}"
    raise ShellCommandError("every network from 10.77.0.0/24 to 10.77.255.0/24 is in use")
