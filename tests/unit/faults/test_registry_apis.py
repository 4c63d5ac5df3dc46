"""The names of requests to the schema registry, and the faults that can be aimed at them."""

import re

import pytest
from harness.repository import ROOT
from harness.sections import sections
from klamm.deploy.control.rule_check import check_rule
from klamm.faults.api_errors import API_ERRORS
from klamm.faults.fault_rule import Action, FaultRule, Selector
from klamm.faults.registry_apis import REGISTRY_APIS, registry_api_of, topic_of


@pytest.mark.parametrize(
    ("line", "named"),
    [
        ("POST /subjects/a%2Fb/versions", ("RegisterSchema", "a%2Fb")),
        ("POST /contexts/.shop/subjects/versions/", ("LookUpSchema", "versions")),
        ("GET /schemas/ids/1/schema", ("GetSchema", None)),
        ("GET /subjects/s/versions/latest", ("GetVersion", "s")),
        ("GET /contexts", ("ListSubjects", None)),
        ("POST /compatibility/subjects/s/versions/1", ("CheckCompatibility", "s")),
        ("DELETE /mode/s", ("SetSchemaConfig", "s")),
        ("GET /", None),
    ],
)
def test_a_request_is_named_by_its_method_and_path(line: str, named: object) -> None:
    assert registry_api_of(*line.split()) == named


def test_the_topic_of_a_subject() -> None:
    assert [*map(topic_of, ("a-b-value", ":.shop:a-key", "a.proto"))] == ["a-b", "a", None]


def test_the_page_lists_all_names_and_none_is_kafkas() -> None:
    section = sections(ROOT / "docs" / "testing" / "schemas.md")["inject-registry-faults"]
    assert re.findall(r"^\| `(\w+)` \|", section, re.MULTILINE) == list(REGISTRY_APIS)
    assert not REGISTRY_APIS.keys() & API_ERRORS.keys()


@pytest.mark.parametrize(
    ("selector", "action", "advice"),
    [
        (Selector(api="RegisterSchemas"), Action(kind="hold"), "did you mean 'RegisterSchema'"),
        (Selector(api="GetSchema"), Action(kind="error", error="NOT_COORDINATOR"), "HTTP status"),
        (Selector(subject="s"), Action(kind="error", error="200"), "HTTP status"),
        (Selector(api="GetSchema"), Action(kind="kill_broker"), "is for brokers"),
        (Selector(api="GetSchema", group="g"), Action(kind="hold"), "have no group"),
        (Selector(api="Produce", subject="s"), Action(kind="hold"), "name no subject"),
    ],
)
def test_a_fault_that_must_be_a_mistake_is_refused(selector: Selector, action: Action, advice: str) -> None:
    with pytest.raises(ValueError, match=advice):
        check_rule(FaultRule(selector, action))
