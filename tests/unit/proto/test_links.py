"""When failed probes count as a broken link."""

import pytest
from klamm.proto.identifiers import GRPC_MESSAGE_BYTES_MAX
from klamm.proto.links import (
    BROKEN_AFTER_MS,
    FAILED_PROBE_MS_MAX,
    REPORT_AGE_MS_MAX,
    REPORTS_MAX,
    Failure,
    LinkMap,
    Node,
    Report,
    broken_links_message,
)

pytestmark = pytest.mark.rules("44")

BROKER = Node(is_controller=False, node_id=1)
CONTROLLER = Node(is_controller=True, node_id=1)
NOW_MS = 100_000


def failure(since_ms: int, target: Node = CONTROLLER) -> Failure:
    return Failure(target, "host:9292", since_ms, NOW_MS, time_ms=7)


@pytest.mark.parametrize(
    ("failing_ms", "target_started_ms_ago", "target_heard_ms_ago", "is_broken"),
    [
        pytest.param(BROKEN_AFTER_MS, 60_000, 0, True, id="both run"),
        pytest.param(FAILED_PROBE_MS_MAX, 60_000, 0, False, id="one probe was lost"),
        pytest.param(10_000, 60_000, 10_000, False, id="the target has died"),
        pytest.param(30_000, FAILED_PROBE_MS_MAX, 0, False, id="the target has started during the last probe"),
        pytest.param(30_000, BROKEN_AFTER_MS, 0, True, id="the target has started behind a broken link"),
        pytest.param(50_000, 60_000, REPORT_AGE_MS_MAX + 1, False, id="the target has died behind a broken link"),
    ],
)
def test_a_link_is_broken_if_its_target_ran_while_the_probes_failed(
    failing_ms: int, target_started_ms_ago: int, target_heard_ms_ago: int, is_broken: bool
) -> None:
    source = Report(BROKER, 0, NOW_MS, (failure(NOW_MS - failing_ms),))
    target = Report(CONTROLLER, NOW_MS - target_started_ms_ago, NOW_MS - target_heard_ms_ago)
    links = LinkMap()
    other_clock_ms = -5
    links.merge([source.to_message(NOW_MS), target.to_message(NOW_MS)], other_clock_ms)
    assert list(links.all_broken_links(other_clock_ms)) == ([BROKER] if is_broken else [])


def test_an_older_report_does_not_replace_a_newer_one() -> None:
    newer = Report(BROKER, 0, NOW_MS)
    older = Report(BROKER, 0, NOW_MS - 1)
    links = LinkMap()
    links.merge([newer.to_message(NOW_MS), older.to_message(NOW_MS)], NOW_MS)
    assert links.recent(NOW_MS) == [newer]


def test_only_a_bounded_part_of_a_report_is_kept() -> None:
    """In a cluster without security anybody can send one, and every node would keep it and pass it on."""
    failures = tuple(Failure(Node(False, broker_id), "a" * 1_000, 0, NOW_MS, 7) for broker_id in range(1_000))
    links = LinkMap()
    links.merge([Report(BROKER, 0, NOW_MS, failures).to_message(NOW_MS)], NOW_MS)
    (kept,) = links.recent(NOW_MS)
    assert kept.failures
    assert REPORTS_MAX * kept.to_message(NOW_MS).ByteSize() < GRPC_MESSAGE_BYTES_MAX


def test_the_message_names_a_bounded_number_of_targets_with_their_addresses() -> None:
    assert "controller-1 at host:9292" in broken_links_message([failure(0)])
    many = broken_links_message([failure(0, Node(False, broker_id)) for broker_id in range(100)])
    assert (many.count("host:9292"), "95 more" in many) == (5, True)
