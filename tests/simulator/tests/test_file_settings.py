"""min.insync.replicas from the files of nodes, while brokers and controllers fail and start again."""

from dataclasses import replace

import pytest
from simulator.run import run_plan
from simulator.schedule import Plan, draw

MIN_ISR = "min.insync.replicas"


def with_files(drawn: Plan) -> Plan:
    """No topic has the setting, and the controllers' files disagree with those of the brokers."""
    topics = [replace(each, configs={k: v for k, v in each.configs.items() if k != MIN_ISR}) for each in drawn.topics]
    return replace(
        drawn,
        topics=tuple(topics),
        broker_settings={**drawn.broker_settings, MIN_ISR: "3"},
        controller_settings={**drawn.controller_settings, MIN_ISR: "1"},
    )


@pytest.mark.rules("6")
def test_leaders_and_controllers_act_on_the_same_minimum() -> None:
    outcome = run_plan(with_files(draw(3)))
    assert outcome.error is None, f"{outcome.error}\n{outcome.transcript}"
    assert outcome.acked
