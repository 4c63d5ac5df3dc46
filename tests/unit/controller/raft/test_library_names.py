"""pysyncobj still has the private names that Klamm uses. Python would take a lost one for a new attribute or method."""

import inspect
import re

from harness.repository import ROOT
from klamm.controller.raft.hardening import HardenedRaft
from klamm.controller.raft.library_names import OVERRIDES
from pysyncobj import SyncObj

NAMES = ROOT / "controller" / "raft" / "library_names.py"


def test_the_library_uses_each_name() -> None:
    used = {name for each in vars(SyncObj).values() if inspect.isfunction(each) for name in each.__code__.co_names}
    aliases = re.findall(r'_alias\("(\w+)"\)', NAMES.read_text())
    assert aliases and {*aliases, *OVERRIDES, "_destroy"} - used == set()


def test_an_override_takes_the_arguments_of_the_method_that_it_replaces() -> None:
    for theirs, ours in OVERRIDES.items():
        replaced, override = inspect.signature(vars(SyncObj)[theirs]), inspect.signature(getattr(HardenedRaft, ours))
        assert len(override.parameters) == len(replaced.parameters), theirs


def test_no_other_module_has_such_a_name() -> None:
    assert [file for file in (ROOT / "controller").rglob("*.py") if "_SyncObj" in file.read_text()] == [NAMES]
