"""Only the launcher's nodes import the rules of groups at their first use."""

from __future__ import annotations

import subprocess
import sys

PROGRAM = """
import sys
from klamm.cluster.process.deferred_import import defer_imports, import_deferred
if sys.argv[1] == "launcher":
    defer_imports()
import klamm.broker.server, klamm.broker.testing.ageing.commands, klamm.broker.testing.group_commands
def show():
    print(*(name in sys.modules for name in ("klamm.broker.groups.shard", "klamm.broker.groups.classic.group")))
show()
list(import_deferred())
show()
assert "urllib.request" not in sys.modules
"""


def _imported(who: str) -> list[str]:
    done = subprocess.run([sys.executable, "-P", "-c", PROGRAM, who], capture_output=True, text=True, check=True)
    return done.stdout.splitlines()


def test_the_launcher_imports_them_later() -> None:
    assert _imported("launcher") == ["False False", "True True"]


def test_every_other_broker_imports_them_at_its_start() -> None:
    assert _imported("broker") == ["True True", "True True"]
