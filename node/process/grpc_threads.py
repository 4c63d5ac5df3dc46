"""Lets the thread that waits for gRPC's results read the sockets of a node's channels, too.

By default, gRPC's EventEngine reads them in a pool of threads. A message from a leader then wakes three threads of its
follower, one after another: one of the pool, the one that waits for results, and the event loop. Without the first, a
replicated record reaches consumers a fifth sooner on two cores (a median of 1.8 ms against 2.3 ms).

gRPC calls this switch an experiment, and removes such switches in time. It prints an error for one that it does not
know, so versions that nobody has tried keep their default.
"""

from collections.abc import MutableMapping
from typing import Final

VARIABLE: Final = "GRPC_EXPERIMENTS"
WITHOUT_POOL: Final = "-event_engine_client"
NEWEST_TRIED: Final = (1, 86)


def read_without_pool(environment: MutableMapping[str, str], grpc_version: str) -> None:
    """Makes gRPC read its sockets without its pool of threads.

    Call this before the first channel or server is made. Does nothing if the operator has set the variable.
    """
    major, minor = grpc_version.split(".")[:2]
    if (int(major), int(minor)) <= NEWEST_TRIED:
        environment.setdefault(VARIABLE, WITHOUT_POOL)
