"""What the plan of a move says about the rules in the source's registry."""

from typing import Any

import pytest
from klamm.migration.contracts import review_contracts
from klamm.migration.survey import Selection
from klamm.schemas.export import Export

SUBJECT = "orders-value"
HIDE = {"name": "hide", "mode": "WRITEREAD", "type": "ENCRYPT"}
CHECK = {"name": "check", "mode": "WRITE", "type": "CEL"}
ENCRYPTS = {"domainRules": [HIDE]}


def export_with(rule_set: Any, subject: str = SUBJECT, *, deleted: bool = False) -> Export:
    return Export([{"subject": subject, "version": 1, "deleted": deleted, "ruleSet": rule_set}])


@pytest.mark.parametrize(
    "source",
    [
        export_with(ENCRYPTS),
        export_with(ENCRYPTS, "shop.Order"),
        export_with({"encodingRules": [HIDE | {"type": "ENCRYPT_PAYLOAD"}]}),
        # The records that were written before are still encrypted.
        export_with({"domainRules": [HIDE | {"disabled": True}]}),
        export_with(ENCRYPTS, deleted=True),
    ],
)
def test_encryption_stops_a_plan_until_the_user_accepts_it(source: Export) -> None:
    chosen = Selection(["orders"])
    [problem] = review_contracts(source, chosen, without_keys=False).problems
    assert "--without-keys" in problem

    accepted = review_contracts(source, chosen, without_keys=True)
    assert not accepted.problems
    assert any("keys" in warning for warning in accepted.warnings)


@pytest.mark.parametrize("subject", ["orders-value", "orders-key", ":.shop:orders-value"])
def test_the_rules_of_an_excluded_topic_do_not_count(subject: str) -> None:
    review = review_contracts(export_with(ENCRYPTS, subject), Selection(excluded=["orders"]), without_keys=False)
    assert review == ([], [])


def test_other_rules_are_only_a_warning_in_a_plan() -> None:
    review = review_contracts(export_with({"domainRules": [CHECK]}), Selection(), without_keys=False)
    assert not review.problems
    assert SUBJECT in review.warnings[0]


@pytest.mark.parametrize("setting", ["defaultRuleSet", "overrideRuleSet"])
def test_a_rule_set_in_the_settings_stops_a_plan_because_the_copy_would_fail(setting: str) -> None:
    source = Export(configs={"": {setting: ENCRYPTS}})
    [problem] = review_contracts(source, Selection(), without_keys=True).problems
    assert setting in problem
