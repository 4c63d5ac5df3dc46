"""Warnings about clients in a project's own session of pytest."""

from __future__ import annotations

import pytest
from harness.sample_project import assert_shows
from harness.samples import sample

pytest_plugins = ["pytester"]

TESTS = """
import pytest
from klamm.client import Producer


@pytest.fixture(autouse=True)
def mistakes(klamm):
    klamm.topic("orders")
    with Producer(client_id="shop", acks=1) as producer:
        producer.send("ordres", b"1")


def test_plain():
    pass


def test_failing():
    assert False


@pytest.mark.klamm_allow_warnings("weak_acks")
def test_allowed():
    pass


@pytest.mark.klamm_allow_warnings("acks")
def test_wrong_mark():
    pass
"""


def test_a_warning_fails_its_test_unless_it_is_allowed(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(test_shop=TESTS)
    pytester.makepyprojecttoml(sample("warnings-pyproject"))
    result = pytester.runpytest_subprocess("--klamm-brokers=1", "-p", "no:randomly")
    result.assert_outcomes(passed=1, failed=3)
    result.stdout.fnmatch_lines(
        [
            'If that is intended, mark the test with @pytest.mark.klamm_allow_warnings("weak_acks")',
            "*- Warnings about clients -*",
            "klamm: the mark klamm_allow_warnings: 'acks' is no kind of warning. The kinds are: *",
            "*= Klamm's warnings about clients =*",
            "test_shop.py::test_plain",
            "test_shop.py::test_failing",
            "  weak_acks: Client 'shop' (klamm) writes to 'ordres' with acks=1.*",
            '  Set acks="all".',
        ]
    )
    assert_shows(result.stdout.str(), sample("warnings-output", {"orders": "ordres"}))
    result.stdout.no_fnmatch_line("  mistyped_topic:*")
