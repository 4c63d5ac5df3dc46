"""The list of Kafka's failing tests is complete in itself, and every result that differs from it is reported."""

import tomllib

import pytest
from contract.kafka_tests.expectations import LIST, Expectations
from harness.repository import ROOT
from harness.sections import sections

pytestmark = pytest.mark.job("slow")

CLASS = "kafka.server.JoinTest"
EXPECTATIONS = Expectations(passing={CLASS: 1}, failing={"JoinTest": ["testListed[1]"]})


@pytest.mark.parametrize(
    ("passed", "failed", "reported"),
    [
        (["testGood"], ["testListed[1]"], []),
        (["testGood"], ["testListed[1]", "testListed[2]"], ["testListed[2] failed"]),
        (["testListed[1]"], [], ["testListed[1] passed"]),
        (["testGood"], [], ["testListed[1] did not run"]),
        ([], ["testListed[1]"], ["0 tests passed"]),
    ],
)
def test_results_that_differ_from_the_list_are_reported(
    passed: list[str], failed: list[str], reported: list[str]
) -> None:
    surprises = EXPECTATIONS.surprises(CLASS, passed, dict.fromkeys(failed, "AssertionError\n\tat JoinTest"))
    assert len(surprises) == len(reported)
    assert all(map(str.startswith, surprises, reported, strict=False))


def test_each_difference_links_to_its_documentation() -> None:
    for group in tomllib.loads(LIST.read_text(encoding="utf-8"))["failing"]:
        assert group["kind"] in ("difference", "wording", "order", "insides")
        assert group["reason"]
        if group["kind"] == "difference":
            page, _, anchor = group["see"].partition("#")
            assert anchor in sections(ROOT / page), group["see"]


def test_each_failing_test_is_listed_once_and_its_class_is_run() -> None:
    expectations = Expectations.load()
    for class_name, tests in expectations.failing.items():
        assert expectations.full_name(class_name) in expectations.passing
        assert len(set(tests)) == len(tests), class_name
