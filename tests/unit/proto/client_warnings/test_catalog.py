"""The words of warnings, the names of settings, and typing errors in the names of topics."""

import re
from pathlib import Path

import pytest
from klamm.proto.client_warnings.catalog import IN_BROKERS, WarningKind, kinds_named, warning_about
from klamm.proto.client_warnings.typos import meant_topic


@pytest.mark.parametrize(
    ("client", "software", "setting"),
    [
        ("shop", "confluent-kafka-python 2.16.2-rdkafka-2.16.0", "Set isolation.level=read_committed."),
        ("shop", "apache-kafka-java 4.1.0", "Set isolation.level=read_committed."),
        ("shop", "kafka-python 3.0.13", 'Set isolation_level="read_committed".'),
        ("shop", "klamm", 'Set isolation_level="read_committed".'),
        ("aiokafka-0.15.0", "", 'Set isolation_level="read_committed".'),
        ("klamm-shop", "", 'Set isolation.level=read_committed (in Python: isolation_level="read_committed").'),
    ],
)
def test_the_remedy_has_the_setting_of_the_clients_library(client: str, software: str, setting: str) -> None:
    warning = warning_about(WarningKind.ABORTED_RECORDS_READ, client, software, topic="orders")
    assert warning.remedy == setting
    assert str(warning).startswith(f"aborted_records_read: Client {client!r}") and "'orders'" in warning.message


def test_braces_and_line_breaks_in_names_are_only_text() -> None:
    warning = warning_about(WarningKind.NO_LEAVE_GROUP, "{0}\n", "", group="{topic}\x1b")
    assert warning.message.isprintable() and "{topic}" in warning.message


def test_an_unknown_kind_is_refused_with_a_similar_one() -> None:
    assert kinds_named(["weak_acks"]) == {WarningKind.WEAK_ACKS}
    with pytest.raises(ValueError, match=r"'acks' is no kind of warning \(did you mean 'weak_acks'"):
        kinds_named(["acks"])


@pytest.mark.parametrize("name", ["ordres", "order", "ordrs", "orderrs", "irders", "Orders", "shop_invoices", "ordesr"])
def test_a_typing_error_is_recognized(name: str) -> None:
    assert meant_topic(name, ["payments", "orders", "shop-invoices"]) in ("orders", "shop-invoices")


def test_a_short_name_is_recognized_by_its_plural() -> None:
    assert (meant_topic("job", ["jobs"]), meant_topic("app-logs", ["app-log"])) == ("jobs", "app-log")


@pytest.mark.parametrize(
    ("name", "topic"),
    [
        ("orders", "orders"),
        ("orders2", "orders"),
        ("orders-1", "orders-2"),
        ("orders-eu", "orders-es"),
        ("clicks-io", "clicks-ios"),
        ("topicA", "topicB"),
        ("topicB", "topic"),
        ("orders-retry", "orders"),
        ("test-3fa9c", "test-3fa8c"),
        ("input", "output"),
    ],
)
def test_a_name_that_differs_on_purpose_is_no_typing_error(name: str, topic: str) -> None:
    assert meant_topic(name, [topic]) is None


def test_the_page_lists_every_kind_and_says_which_every_cluster_has() -> None:
    page = (Path(__file__).resolve().parents[4] / "docs" / "testing" / "client-warnings.md").read_text(encoding="utf-8")
    rows = dict(re.findall(r"^\| `(\w+)` \|.*\|(.*)\|$", page, re.MULTILINE))
    assert set(rows) == set(WarningKind)
    assert {kind for kind, where in rows.items() if where.strip()} == set(IN_BROKERS)
