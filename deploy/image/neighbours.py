"""Finds the brokers that shared a ZooKeeper with this one, by their host names. The first three become the controllers.

Containers start at different moments, so two of them may find different lists. That cannot make two clusters: each list
has the broker with the number 1, which has one list, and no quorum begins before all of its voters have answered with
the same one (`Row.quorum_id`, `first_start.py`). From then on the controller's folder says which list it is.
"""

import socket
import threading
import time
from collections.abc import Callable, Sequence
from itertools import combinations
from pathlib import Path
from typing import Final

from ...controller.raft.durable_files import DiskFiles
from ...controller.raft.quorum_folder import read_marker
from .zookeeper import FOUND_PORT, VOTERS_MAX, Row

_IN_EVERY_LIST: Final = 1
_PAUSE_S: Final = 0.5
_ANSWER_S: Final = 2
_SEARCH_S: Final = 20
_ONE_MORE_S: Final = 5
"""How long the set of names must stay the same before the search stops waiting for more."""


class Network:
    """The checks that a container can make on other hosts."""

    def existing(self, hosts: Sequence[str]) -> set[str]:
        """Returns the hosts whose names resolve."""
        return _filter_in_parallel(hosts, lambda host: socket.getaddrinfo(host, None))

    def controllers(self, hosts: Sequence[str]) -> set[str]:
        """Returns the hosts that listen on the controller port."""
        return _filter_in_parallel(hosts, lambda host: socket.create_connection((host, FOUND_PORT), _ANSWER_S).close())

    def now_s(self) -> float:
        return time.monotonic()

    def pause(self) -> None:
        time.sleep(_PAUSE_S)


def find_voters(row: Row, folder: str, network: Network | None = None) -> tuple[int, ...]:
    """Returns the numbers of the controllers, or none if this broker is alone. The first start waits some seconds for
    the others.

    :raises DataFolderError: the controller's folder is damaged
    """
    marker = read_marker(DiskFiles(), Path(folder))
    if marker is None:
        return _look(row, network or Network())
    lists = (numbers for size in range(2, VOTERS_MAX + 1) for numbers in combinations(row.numbers, size))
    return next((numbers for numbers in lists if row.quorum_id(numbers) == marker.quorum_id), ())


def _look(row: Row, network: Network) -> tuple[int, ...]:
    others = [row.host(number) for number in row.numbers if number != row.own]
    is_one_of_several = row.size_min > 1
    seen_at_s: dict[tuple[int, ...], float] = {}
    deadline_s = network.now_s() + _SEARCH_S
    while network.now_s() < deadline_s:
        existing = network.existing(others)
        if not is_one_of_several and not existing:
            return ()
        # A neighbour may be a cluster of its own, as in examples of mirroring. It then has no such port.
        is_one_of_several = is_one_of_several or bool(network.controllers(sorted(existing)))
        first = tuple(number for number in row.numbers if number == row.own or row.host(number) in existing)[
            :VOTERS_MAX
        ]
        unchanged_s = network.now_s() - seen_at_s.setdefault(first, network.now_s())
        is_settled = first == tuple(row.numbers[:VOTERS_MAX]) or unchanged_s >= _ONE_MORE_S
        if is_one_of_several and is_settled and _IN_EVERY_LIST in first and len(first) >= max(2, row.size_min):
            return first if row.own in first else ()
        network.pause()
    return ()


def _filter_in_parallel(hosts: Sequence[str], ask: Callable[[str], object]) -> set[str]:
    """Checks all hosts in parallel. A name lookup cannot be interrupted, and takes long if there is no name server."""
    passed: list[str] = []

    def try_one(host: str) -> None:
        try:
            ask(host)
        except OSError:
            return
        passed.append(host)

    threads = [threading.Thread(target=try_one, args=(host,), daemon=True) for host in hosts]
    deadline = time.monotonic() + _ANSWER_S
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0, deadline - time.monotonic()))
    return set(passed)
