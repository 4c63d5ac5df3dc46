"""Warnings about clients in a project's own session of pytest."""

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
            "klamm: @pytest.mark.klamm_allow_warnings: 'acks' is no kind of warning *",
        ]
    )
    result.stdout.no_fnmatch_line("*= Klamm's warnings about clients =*")
    result.stdout.no_fnmatch_line("*mistyped_topic:*")


@pytest.mark.parametrize(
    "arguments", ["-k failing", "-k failing --tb=no", "-k failing --show-capture=no", "-k plain --klamm-warnings=error"]
)
def test_a_failed_test_prints_its_warning_once(pytester: pytest.Pytester, arguments: str) -> None:
    pytester.makepyfile(test_shop=TESTS)
    output = pytester.runpytest_subprocess("--klamm-brokers=1", "-rN", *arguments.split()).stdout.str()
    assert output.count("writes to 'ordres' with acks=1") == 1
    assert output.count("asked for the missing topic") == 1  # the broker logs this one, too
    assert '@pytest.mark.klamm_allow_warnings("mistyped_topic", "weak_acks")' in output


def test_the_summary_shows_the_warnings_of_tests_that_pass(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(test_shop=TESTS)
    result = pytester.runpytest_subprocess("--klamm-brokers=1", "-k", "plain or failing")
    result.stdout.fnmatch_lines(["*= Klamm's warnings about clients =*", "test_shop.py::test_plain"], consecutive=True)
    result.stdout.no_fnmatch_line("test_shop.py::test_failing")
    assert_shows(result.stdout.str(), sample("warnings-output", {"orders": "ordres"}))
