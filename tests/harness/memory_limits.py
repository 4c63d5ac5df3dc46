"""Lets brokers behave as they do under a memory limit, without a cgroup. Nothing enforces the limit.

The job `containers` checks that a node really stays within one.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final
from unittest.mock import patch

from klamm.node.process import memory_limit
from klamm.node.process.memory_scale import MEMORY_SCALE

SMALL_LIMIT_MIB: Final = 256
BOTH_MODES: Final = (None, SMALL_LIMIT_MIB)


@contextmanager
def limit_in_this_process(limit_mib: int | None) -> Iterator[None]:
    """Gives this limit, or none, to each broker that is created in this process."""
    limit_bytes = None if limit_mib is None else limit_mib << 20
    with (
        patch.multiple(MEMORY_SCALE, factor=1.0, limit_bytes=None),
        patch.object(memory_limit, "read_memory_limit", lambda: limit_bytes),
    ):
        memory_limit.fit_into_memory_limit(brokers=1)
        yield


def variables_for_limit(limit_mib: int | None) -> dict[str, str]:
    """Returns the environment variables that give this limit, or none, to the nodes that inherit them."""
    folders = [str(Path(__file__).parent / "limited_node"), *os.environ.get("PYTHONPATH", "").split(os.pathsep)]
    return {
        "PYTHONPATH": os.pathsep.join(dict.fromkeys(filter(None, folders))),
        "TEST_MEMORY_LIMIT_MIB": "" if limit_mib is None else str(limit_mib),
    }
