"""What pytest's configuration and the mark say is understood, or refused with an example."""

from collections.abc import Callable

import pytest
from klamm.broker.coordination import keys
from klamm.testing import group
from klamm.testing.cluster_rules import changes
from klamm.testing.environment import Addresses, variables_for
from klamm.testing.options import ClusterOptions, TopicOptions, parse_settings, parse_topics, parse_variables


def test_variables() -> None:
    lines = [
        "BROKERS",
        "KLAMM_BOOTSTRAP_SERVERS",
        "URL = kafka://{bootstrap_servers}?a={b}",
        "SDK={grpc_bootstrap_servers}",
    ]
    assert variables_for(Addresses("k:1", "g:2"), parse_variables(lines)) == {
        "BROKERS": "k:1",
        "KAFKA_BOOTSTRAP_SERVERS": "k:1",
        "KLAMM_BOOTSTRAP_SERVERS": "g:2",
        "KLAMM_TEST_SERVERS": "g:2",
        "SDK": "g:2",
        "URL": "kafka://k:1?a={b}",
    }


def test_topics() -> None:
    assert parse_topics(["a", "b partitions=3 replicas=1 cleanup.policy=compact,delete"]) == [
        TopicOptions("a"),
        TopicOptions("b", 3, 1, {"cleanup.policy": "compact,delete"}),
    ]


@pytest.mark.parametrize(
    ("parse", "line"),
    [
        (parse_topics, "orders:3"),
        (parse_topics, "orders invoices"),
        (parse_topics, "orders partitions=many"),
        (parse_settings, "{'num.partitions': 3}"),
        (parse_variables, "A B"),
    ],
)
def test_a_wrong_line_is_shown_with_an_example(parse: Callable[[list[str]], object], line: str) -> None:
    with pytest.raises(ValueError, match=r"is not valid in klamm_\w+; write a list such as"):
        parse([line])


def test_a_mark_adds_to_the_configuration() -> None:
    configured = ClusterOptions(settings={"a": "1", "b": "1"})
    assert configured.marked((), {"brokers": 3, "settings": {"a": 1}}) == configured
    assert configured.marked((), {"secure": True, "settings": {"b": 2}}) == ClusterOptions(
        3, 1, {"a": "1", "b": "2"}, True
    )
    with pytest.raises(ValueError, match=r"takes brokers=.* but not broker="):
        configured.marked((), {"broker": 1})
    with pytest.raises(ValueError, match="at least 1"):
        configured.marked((), {"brokers": 0})


def test_only_what_differs_is_changed_back() -> None:
    present = {"": {"a": "1", "b": "2"}, "1": {"c": "3"}, "2": {}}
    assert changes(present, {"": {"a": "1", "b": "0", "d": "4"}}) == {"": {"b": "0", "d": "4"}, "1": {"c": None}}


@pytest.mark.parametrize("name", ["billing", "a-much-longer-name-of-a-group", "ä😀", "polygenelubricants"])
def test_the_kit_finds_a_group_where_the_broker_keeps_it(name: str) -> None:
    assert group.partition_of(name, 50) == keys.partition_of(name, 50)
