"""The samples of docs/contributing/recipes.md."""

import textwrap
from collections.abc import Iterator
from dataclasses import dataclass
from types import SimpleNamespace

from harness.samples import sample
from klamm.broker.transactions.config import TransactionConfig
from klamm.cluster.config_key import parse_int
from klamm.node.problems import Finding
from klamm.node.settings.setting import setting


def test_the_setting_is_declared_as_the_real_one_is() -> None:
    names = {"setting": setting, "parse_int": parse_int}
    exec("class Config:\n" + textwrap.indent(sample("recipe-setting"), "    "), names)
    assert dataclass(names["Config"])().max_ids == TransactionConfig().max_ids


def test_the_check_returns_what_is_wrong() -> None:
    names = {"Iterator": Iterator, "Finding": Finding, "ProblemKind": SimpleNamespace(FAN_BROKEN=99)}
    exec(sample("recipe-check"), names)
    assert [finding.kind for finding in names["check_fans"](SimpleNamespace(broken=True))] == [99]
    assert list(names["check_fans"](SimpleNamespace(broken=False))) == []
