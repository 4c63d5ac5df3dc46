"""Every command of the README is run in a new environment: by tests/docs/readme/, or by `.ci/run` itself."""

import re

from docs.readme import page, steps
from harness.samples import KAFKA_SERVERS, SDK_SERVERS
from klamm.client.config import DEFAULT_BOOTSTRAP_SERVERS
from klamm.deploy.machine.standing_cluster import ClusterPlan


def test_commands_are_found_in_blocks_and_in_sentences() -> None:
    text = "```shell\nls -l  # why\n```\n```python\n`make x`\n```\nRun `A=1 pip\ninstall b` with `make`, not `acks=1`."
    assert page.commands(text) == {"ls -l", "A=1 pip install b"}


def test_the_commands_that_are_run_are_those_of_the_readme() -> None:
    assert {step.command for step in steps.IN_TESTS} | steps.IN_CI == page.commands()


def test_the_programs_name_the_ports_of_a_cluster_without_options() -> None:
    """The tests that run the programs replace these by free ports."""
    plan = ClusterPlan()
    assert f"Kafka clients connect to `{KAFKA_SERVERS}`" in page.TEXT
    assert KAFKA_SERVERS.split(",") == [f"{plan.host}:{port}" for port in plan.kafka_ports]
    assert SDK_SERVERS.split(",") == [f"{plan.host}:{plan.first_broker_port + step}" for step in range(plan.brokers)]
    assert SDK_SERVERS == DEFAULT_BOOTSTRAP_SERVERS


def test_no_command_creates_a_topic_that_a_program_above_it_has_made() -> None:
    """A reader who follows the page has that topic already: topics are created when they are first used."""
    for created in re.finditer(r"klamm topics create (\w+)", page.TEXT):
        assert f'"{created[1]}"' not in page.TEXT[: created.start()]
