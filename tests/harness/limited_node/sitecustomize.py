"""Tells the nodes that tests start what their memory limit is. `harness/memory_limits.py` puts this on their path."""

import os
import sys

# Other programs are left alone, because some tests check what they import.
if any(argument.startswith(("klamm.broker", "klamm.deploy.node")) for argument in sys.orig_argv):
    from klamm.node.process import memory_limit

    def read_memory_limit(*_: object) -> int | None:
        limit_mib = os.environ.get("TEST_MEMORY_LIMIT_MIB")
        return int(limit_mib) << 20 if limit_mib else None

    memory_limit.read_memory_limit = read_memory_limit  # type: ignore[assignment]
