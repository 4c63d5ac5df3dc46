"""Hosts, and the faults of the links between them.

Each host is a network namespace with one TUN device, and a relay process carries all packets between the devices.
The process that creates the lab is the host CLIENT. The namespaces have no names and no route out, so nothing reaches
the machine's network, and nothing is left when their processes have ended.
"""

import ctypes
import fcntl
import itertools
import multiprocessing
import os
import socket
import struct
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, Self

from harness.network.packets import SUBNET, address
from harness.network.relay import PACKET_BYTES_MAX, Counts, Impairment
from harness.own_network import ENDS_WITH_PARENT, is_in_own_network, obstacle

# Hosts are numbers, and host N starts with the address 10.77.0.N.
NODES: Final = tuple(range(1, 20))
CLIENT: Final = 100
ALL: Final = (*NODES, CLIENT)
NAME_SERVERS: Final = (53, 54)
OBSERVER: Final = 101
"""A second address of the host CLIENT. Like the name servers, it is affected only by faults that name it."""

type Hosts = int | Iterable[int]

_TESTS: Final = Path(__file__).parents[2]
_RELAY: Final = "from harness.network.relay import main; main()"
"""With `-m`, the classes that the relay sends through its pipe would belong to another module."""
_DEVICE: Final = "eth0"
_DEVICE_QUEUE_PACKETS: Final = 20_000
_CLONE_NEWNET: Final = 0x40000000
_TUNSETIFF: Final = 0x400454CA
_IFF_TUN: Final = 0x0001
_IFF_NO_PI: Final = 0x1000


def lab_obstacle() -> str | None:
    """Returns why this machine cannot run a lab, or None if it can."""
    return obstacle(["ip", "tuntap", "add", "mode", "tun"])


class Lab:
    """The hosts 1 to `hosts`, and CLIENT. A process can have one lab at a time. Any thread may call its methods."""

    def __init__(self, hosts: int = 3, *, round_trip_ms: float = 2, mtu: int = 1500, names: bool = False) -> None:
        """Creates the hosts.

        :param mtu: the largest packet, in bytes. The relay's cost is per packet, so use 9000 for bulk data.
        :param names: whether `name` returns node-N.lab.test, which the lab's name servers resolve.
        :raises RuntimeError: this process is not in a network of its own.
        """
        if not is_in_own_network():
            raise RuntimeError("a lab must not change the machine's network; see tests/harness/own_network.py")
        self._has_names = names
        self._mtu = mtu
        self._addresses = {host: address(host) for host in (*NODES[:hosts], CLIENT, OBSERVER, *NAME_SERVERS)}
        self._namespaces: dict[int, int] = {}
        self._devices: dict[int, int] = {}
        self._fault_numbers = itertools.count()
        self._relay_lock = threading.Lock()
        with ExitStack() as self._exits:
            for host in NODES[:hosts]:
                with ThreadPoolExecutor(1) as thread:  # only this thread enters the new namespace
                    thread.submit(self._create_host, host).result()
            self._connect_host(CLIENT)
            _configure([f"address add {address(OBSERVER)}/32 dev {_DEVICE}"])
            self._devices[OBSERVER] = self._devices[CLIENT]
            self._use_own_name_servers()
            self._start_relay()
            self.impair(ALL, ALL, one_way=True, delay_ms=round_trip_ms / 2)
            self._exits = self._exits.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Kills the processes that `start` has started, and removes the hosts."""
        self._exits.close()

    def address(self, host: int) -> str:
        """Returns the host's current address."""
        return self._addresses[host]

    def name(self, host: int) -> str:
        """Returns the name by which others reach the host. In a lab without names, that is its address."""
        return _name(host) if self._has_names else self.address(host)

    def command(self, host: int, command: Sequence[str | Path]) -> list[str]:
        """Returns a command that runs this one on the host, in the same process."""
        return ["nsenter", f"--net=/proc/{os.getpid()}/fd/{self._namespaces[host]}", *map(str, command)]

    def start(self, host: int, command: Sequence[str | Path], **options: Any) -> subprocess.Popen[Any]:
        """Starts a process on a host, with the options of `Popen`. It ends with the lab, or with the calling thread."""
        process = self._exits.enter_context(
            subprocess.Popen([*ENDS_WITH_PARENT, *self.command(host, command)], **options)
        )
        self._exits.callback(process.kill)
        return process

    def impair(
        self,
        some: Hosts,
        others: Hosts,
        *,
        one_way: bool = False,
        port: int | None = None,
        delay_ms: float = 0,
        jitter_ms: float = 0,
        loss: float = 0,
        largest: int = PACKET_BYTES_MAX,
        mbit: float | None = None,
        queue_ms: float = 100,
    ) -> ExitStack:
        """Impairs the packets between some hosts and others, until the result is closed or its `with` ends.

        Faults add up. A packet between two hosts that are both in `some` and in `others` is impaired twice, unless
        `one_way` is set.

        :param one_way: whether only the packets from `some` are impaired.
        :param port: if given, only packets to this port are impaired, as by a firewall's rule.
        :param delay_ms: the time that is added in each direction.
        :param jitter_ms: the most that is added to this at random, which reorders packets.
        :param loss: the share of the packets that vanish, from 0 to 1.
        :param largest: packets with more bytes than this vanish, as after a wrong MTU.
        :param mbit: the megabits a second that all these hosts share in each direction.
        :param queue_ms: how long a packet may wait for such a narrow link before it is dropped.
        """
        directions = [(some, others)] if one_way else [(some, others), (others, some)]
        impairments = [
            Impairment(_set(senders), _set(receivers), port, delay_ms, jitter_ms, loss, largest, mbit, queue_ms)
            for senders, receivers in directions
        ]
        number = next(self._fault_numbers)
        self._call("begin_fault", number, impairments)
        fault = ExitStack()
        fault.callback(self._call, "end_fault", number)
        return fault

    def break_links(self, some: Hosts, others: Hosts, *, one_way: bool = False, port: int | None = None) -> ExitStack:
        """Lets all packets vanish, like `impair`. Connections hang until they time out, as on a broken wire."""
        return self.impair(some, others, one_way=one_way, port=port, loss=1)

    def forget(self, some: Hosts, others: Hosts, *, port: int | None = None, reset: bool = False) -> None:
        """Forgets the open connections between these hosts, as a firewall does when it restarts. New ones work.

        :param port: if given, only the connections with this port are forgotten.
        :param reset: whether their next packet resets both ends. Otherwise, their packets vanish.
        """
        self._call("forget", _set(some), _set(others), port, reset)

    def forget_idle(self, seconds: float) -> None:
        """From now on, forgets each connection that has been idle for this long, as a NAT does."""
        self._call("forget_idle", _set(ALL), seconds)

    def move(self, host: int, number: int) -> None:
        """Gives a host the address 10.77.0.`number`, also in the name servers. Packets to its old address vanish."""
        lines = [*_address_lines(address(number)), f"address del {self.address(host)}/32 dev {_DEVICE}"]
        _configure(lines, self.command(host, []))
        self._addresses[host] = address(number)
        self._announce_hosts()

    def counts(self) -> Counts:
        """Returns what the links have carried and dropped so far."""
        counts: Counts = self._call("counts")
        return counts

    def _create_host(self, host: int) -> None:
        if ctypes.CDLL(None, use_errno=True).unshare(_CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), "a network namespace could not be created")
        self._connect_host(host)

    def _connect_host(self, host: int) -> None:
        """Gives the namespace of the calling thread a device with the host's address."""
        self._namespaces[host] = self._open("/proc/thread-self/ns/net", os.O_RDONLY)
        self._devices[host] = self._open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(self._devices[host], _TUNSETIFF, struct.pack("16sH", _DEVICE.encode(), _IFF_TUN | _IFF_NO_PI))
        link = f"link set {_DEVICE} mtu {self._mtu} txqueuelen {_DEVICE_QUEUE_PACKETS} up"
        _configure(["link set lo up", link, *_address_lines(self.address(host))])

    def _open(self, path: str, flags: int) -> int:
        descriptor = os.open(path, flags)
        self._exits.callback(os.close, descriptor)
        return descriptor

    def _use_own_name_servers(self) -> None:
        """These mounts are visible only in this process and its children."""
        contents = {
            "/etc/resolv.conf": "".join(f"nameserver {address(server)}\n" for server in NAME_SERVERS),
            "/etc/hosts": f"127.0.0.1 localhost {socket.gethostname()}\n",
        }
        folder = Path(self._exits.enter_context(tempfile.TemporaryDirectory(prefix="klamm-lab-")))
        for target, content in contents.items():
            source = folder / Path(target).name
            source.write_text(content, encoding="ascii")
            subprocess.run(["mount", "--bind", source, target], check=True)
            self._exits.callback(subprocess.run, ["umount", "--lazy", target], check=True)

    def _start_relay(self) -> None:
        self._relay, relays_end = multiprocessing.Pipe()
        self._exits.enter_context(self._relay)
        with relays_end:
            self.start(
                CLIENT,
                [sys.executable, "-S", "-c", _RELAY, str(relays_end.fileno())],
                cwd=_TESTS,
                pass_fds=[relays_end.fileno(), *self._devices.values()],
                start_new_session=True,  # after Ctrl-C, the links must work until their users have cleaned up
            )
        self._announce_hosts()

    def _announce_hosts(self) -> None:
        self._call("set_hosts", self._devices, self._addresses, {host: _name(host) for host in self._namespaces})

    def _call(self, method: str, *arguments: object) -> Any:
        with self._relay_lock:
            self._relay.send((method, arguments))
            return self._relay.recv()


def _name(host: int) -> str:
    return f"node-{host}.lab.test"


def _set(hosts: Hosts) -> frozenset[int]:
    return frozenset([hosts] if isinstance(hosts, int) else hosts)


def _address_lines(own_address: str) -> list[str]:
    """The route asks for cubic, which most servers use. This machine's default may react differently to loss."""
    return [
        f"address add {own_address}/32 dev {_DEVICE}",
        f"route replace {SUBNET}.0/24 dev {_DEVICE} src {own_address} congctl cubic",
    ]


def _configure(lines: Sequence[str], prefix: Sequence[str] = ()) -> None:
    subprocess.run([*prefix, "ip", "-batch", "-"], input="\n".join(lines) + "\n", text=True, check=True)
