"""Each mistake, and beside it the correct programs that look most like it."""

import zlib
from typing import Any

import pytest
from harness.request_story import Story
from klamm.faults.seen_request import SeenPartition
from klamm.proto.client_warnings.catalog import WarningKind
from klamm.testing.client_warnings.history import EARLIEST, LATEST, BrokerFinding
from klamm.testing.client_warnings.rules import find_warnings

LOST: dict[str, Any] = {"outcome": "response_lost", "fault": "lose_response()"}
HELD: dict[str, Any] = {"outcome": "pending", "fault": "hold()"}
TOO_LARGE: dict[str, Any] = {"error": "MESSAGE_TOO_LARGE"}
INJECTED: dict[str, Any] = {**TOO_LARGE, "fault": 'error("MESSAGE_TOO_LARGE")'}
IN_TRANSACTION: dict[str, Any] = {"transactional_id": "t", "producer_id": 7}
LOADING: dict[str, Any] = {"error": "COORDINATOR_LOAD_IN_PROGRESS"}
EXPIRED: dict[str, Any] = {"error": "OFFSET_OUT_OF_RANGE"}
KEYS = [b"%d" % number for number in range(6)]


def two_producers(library: str, *, shift: int = 1, partition_count: int = 3) -> Story:
    """The first places its keys by CRC-32, and the second `shift` partitions further."""
    story = Story()
    for number, key in enumerate(KEYS):
        place = zlib.crc32(key) % 3
        story.produce(number, keys=[key], partition=place)
        more: dict[str, Any] = {"client": "other", "library": library, "partition_count": partition_count}
        story.produce(100 + number, keys=[key], partition=(place + shift) % 3, **more)
    return story


def one_record_each(**fields: Any) -> Story:
    story = Story()
    for number in range(10):
        story.produce(number, connection=number, **fields)
    return story


def trickle() -> Story:
    story = Story()
    for offset in range(120):
        story.fetch(offset, offset + 1).commit(offset + 1)
    return story


def second_run(story: Story, first: int) -> Story:
    return story.fetch(first, 5, connection=2).commit(5, member_id="b", connection=3)


MISTAKES = [
    ("refused_records", Story().produce(1, 2, **TOO_LARGE)),
    ("refused_records", Story(library="klamm").produce(1, **TOO_LARGE)),
    ("duplicate_records", Story().produce(1, **LOST).produce(1, 2, connection=2)),
    ("duplicate_records", Story(library="klamm").produce(1, **LOST).produce(1)),
    ("weak_acks", Story().produce(1, acks=0, outcome="unanswered")),
    ("key_in_two_partitions", two_producers("kafka-python 3.0")),
    ("key_in_two_partitions", two_producers("librdkafka 2.16")),
    ("incomplete_transaction", Story().produce(1, **IN_TRANSACTION).produce(2, **IN_TRANSACTION, **INJECTED).end(True)),
    ("open_transaction", Story().produce(1, **IN_TRANSACTION)),
    ("output_outside_transaction", Story().fetch(0, 1).produce(1).commit_in_transaction(1)),
    ("output_outside_transaction", Story("rdkafka").fetch(4, 7).commit_in_transaction(6).produce(1, 2)),
    ("records_skipped", Story().join().committed(None).look_up(LATEST, 5).fetch(5, 5)),
    (
        "records_skipped",
        Story().join().committed(2).fetch(2, 2, error="OFFSET_OUT_OF_RANGE").look_up(LATEST, 9, 4).fetch(9, 9),
    ),
    ("records_skipped", Story().fetch(2, 2, **EXPIRED).look_up(LATEST, 9, 4).fetch(9, 9)),
    ("reset_after_refused_offset_fetch", Story(library="").committed(None, **LOADING).look_up(LATEST, 5).fetch(5, 5)),
    (
        "reset_after_refused_offset_fetch",
        Story(library="").commit(3).committed(None, **LOADING).look_up(EARLIEST, 0).fetch(0, 5),
    ),
    ("commit_before_delivery", Story().fetch(0, 3).produce(1, **HELD).commit(3)),
    ("commit_before_delivery", Story().fetch(0, 1).commit(1).produce(1, created=1.7)),
    ("commit_before_delivery", Story("rdkafka").fetch(0, 2).produce(1, 2, takes=5).commit(2)),
    ("commit_after_refused_produce", Story().fetch(0, 1).produce(1, **INJECTED).commit(1)),
    ("commit_after_refused_produce", Story().fetch(0, 2).produce(1, **INJECTED).produce(2).commit(2)),
    ("commit_of_last_offset", Story().fetch(0, 3).commit(0, 1, 2)),
    ("commit_of_last_offset", Story().fetch(0, 3).commit(2).fetch(3, 8).commit(7)),
    ("commit_of_last_offset", Story().fetch(0, 3).fetch(0, 4, 1).commit(2).commit(3, partition=1)),
    ("commit_beyond_fetched", Story().fetch(0, 3).commit(4).committed(4).fetch(4, 4, error="OFFSET_OUT_OF_RANGE")),
    ("commit_per_record", Story().fetch(0, 108).commit(*range(1, 109))),
    ("unused_commits", second_run(Story().committed(None).fetch(0, 5).commit(5).committed(5), 0)),
]

CORRECT = {
    "an injected refusal": Story().produce(1, **INJECTED),
    "a divided batch": Story(library="klamm").produce(1, 2, **TOO_LARGE).produce(1).produce(2),
    "a dead letter": Story().fetch(0, 1).produce(1, **TOO_LARGE).produce(2, topic="unusable").commit(1),
    "an idempotent retry": Story().produce(1, producer_id=7, **LOST).produce(1, producer_id=7, connection=2),
    "a retry of a lost request": Story().produce(1, outcome="request_lost").produce(1, connection=2),
    "equal records on purpose": Story().produce(1).produce(1, connection=2),
    "equal records in a broken pipeline": Story().produce(1, **LOST).produce(1, **LOST),
    "two libraries that hash alike": two_producers("kafka-python 3.0", shift=0),
    "more partitions": two_producers("kafka-python 3.0", partition_count=6),
    "a key for all partitions": two_producers("kafka-python 3.0").produce(9, keys=KEYS, partition=0),
    "many producers side by side": one_record_each(),
    "an abort after a refusal": Story().produce(1, **IN_TRANSACTION, **TOO_LARGE).end(False).end(True),
    "a retry in a transaction": (
        Story().produce(1, **IN_TRANSACTION, error="NOT_LEADER_OR_FOLLOWER").produce(1, **IN_TRANSACTION).end(True)
    ),
    "the middle of a transaction": Story().produce(1, **IN_TRANSACTION).end(True).produce(2, **IN_TRANSACTION),
    "an audit trail beside a transaction": (
        Story().fetch(0, 1).produce(1, **IN_TRANSACTION).produce(2, topic="audit").commit_in_transaction(1)
    ),
    "a filter with a dead letter": Story().fetch(0, 1).produce(1, topic="orders-dlq").commit_in_transaction(1),
    "a filter with metrics": Story().fetch(0, 3).produce(1, topic="metrics").commit_in_transaction(3),
    "a filter with a heartbeat": Story().produce(1).fetch(0, 2).produce(2).commit_in_transaction(2),
    "a filter and another program": Story().fetch(0, 2).produce(1, 2, client="other").commit_in_transaction(2),
    "a filter and the test's own input": (
        Story("rdkafka").fetch(0, 2).produce(1, 2, topic="orders").commit_in_transaction(2)
    ),
    "latest on an empty log": Story().join().committed(None).look_up(LATEST, 5, 5).fetch(5, 5),
    "a look at the lag": Story().join().committed(None).look_up(LATEST, 5).fetch(5, 5).fetch(0, 5, connection=2),
    "a tail without a group": Story().committed(None).look_up(LATEST, 5).fetch(5, 5),
    "an expired offset in an empty log": Story().fetch(2, 2, **EXPIRED).look_up(LATEST, 9, 9).fetch(9, 9),
    "an offset beyond the end": Story().fetch(12, 12, **EXPIRED).look_up(LATEST, 9, 4).fetch(9, 9),
    "a look at the lag after an expired offset": Story().fetch(2, 2, **EXPIRED).look_up(LATEST, 9, 4).fetch(4, 9),
    "a tail long after an expired offset": (
        Story().fetch(2, 2, **EXPIRED).fetch(4, 6).committed(None).look_up(LATEST, 9, 4).fetch(9, 9)
    ),
    "another reader while offsets load": (
        Story(library="").committed(None, **LOADING).look_up(LATEST, 5).fetch(5, 5).committed(3)
    ),
    "a harmless reset": Story(library="").committed(None, **LOADING).look_up(EARLIEST, 0).fetch(0, 5),
    "a commit of only what is delivered": Story().fetch(0, 2).produce(1).produce(2, **HELD).commit(1),
    "a commit with the next input in work": Story().fetch(0, 1).produce(1).fetch(1, 2).produce(2, **HELD).commit(1),
    "an unrelated producer": Story("rdkafka").fetch(0, 3).produce(1, **HELD).commit(3),
    "a producer that began before the consumer": Story().produce(1).fetch(0, 1).produce(2, **HELD).commit(1),
    "the producer of the input": Story().fetch(0, 1).produce(1, topic="orders", **HELD).commit(1),
    "an outbox": Story().fetch(0, 1).commit(1).produce(1, created=2.6),
    "a quick outbox": Story().fetch(0, 1).commit(1, takes=0.0003).produce(1, created=1.9999),
    "timestamps of the input": Story().fetch(0, 1).commit(1).produce(1, created=0.5),
    "a restart after a refusal": Story().fetch(0, 2).produce(1, **INJECTED).fetch(0, 2).produce(2).commit(2),
    "a second try after a refusal": Story().fetch(0, 1).produce(1, **INJECTED).produce(2).commit(1),
    "a stop before the last record": Story().fetch(0, 4).commit(1, 2, 3),
    "half of two partitions": Story().fetch(0, 2).fetch(0, 2, 1).commit(1).commit(1, partition=1),
    "two bad last records": Story().fetch(0, 3).fetch(0, 3, 1).commit(1, 2).commit(1, 2, partition=1),
    "a position in a deleted topic": Story().fetch(5, 5, error="OFFSET_OUT_OF_RANGE").fetch(0, 0).commit(5),
    "a marker at the end": Story().fetch(0, 3, marker=True).commit(2).fetch(3, 6, marker=True).commit(5),
    "a commit of the start": Story().fetch(0, 1).fetch(0, 1, 1).commit(0).commit(0, partition=1),
    "a seek forward": Story().fetch(0, 3).commit(7).fetch(7, 9),
    "a seek to the end": Story().fetch(0, 3).look_up(LATEST, 9).commit(9),
    "an operator's commit": Story().fetch(0, 3).commit(9, member_id=None),
    "records that come one by one": trickle(),
    "a second run that resumes": second_run(Story().fetch(0, 5).commit(5).fetch(0, 5, connection=9), 5),
    "a second run after offsets expired": second_run(Story().committed(None).fetch(0, 5).commit(5).committed(None), 0),
    "another reader with the same id": Story().fetch(0, 5).commit(5).fetch(0, 5, connection=2).commit(5, connection=3),
    "a member that is alive": Story().join(),
}


@pytest.mark.parametrize(("kind", "story"), MISTAKES, ids=[kind for kind, _ in MISTAKES])
def test_a_mistake_gets_its_warning(kind: str, story: Story) -> None:
    assert story.kinds() == [kind]


@pytest.mark.parametrize("name", CORRECT)
def test_a_correct_program_gets_none(name: str) -> None:
    assert CORRECT[name].kinds() == []


@pytest.mark.parametrize(
    ("kind", "story"),
    [
        ("no_leave_group", Story().join()),
        ("open_transaction", Story().produce(1, **IN_TRANSACTION).end(True).produce(2, **IN_TRANSACTION)),
        ("producer_per_record", one_record_each()),
    ],
)
def test_a_closed_connection_counts_unless_the_test_has_killed_something(kind: str, story: Story) -> None:
    assert story.kinds(closed=True) == [kind]
    assert story.kinds(closed=True, last_signal=99) == []


@pytest.mark.parametrize(
    "story",
    [
        Story().join().add("LeaveGroup", group="billing", member_id="a", outcome="unanswered"),
        Story().join(group_instance_id="static"),
        Story().join().add("Heartbeat", group="billing", member_id="a", error="NOT_COORDINATOR"),
        Story().join().produce(1, **INJECTED),
        Story().join().join(member_id="b").add("LeaveGroup", group="billing", member_id="b"),
        Story().add("ConsumerGroupHeartbeat", group="billing", member_id="a", membership="leave"),
        one_record_each(**LOST),
    ],
)
def test_there_are_other_reasons_for_a_closed_connection(story: Story) -> None:
    assert story.kinds(closed=True) == []


def test_a_refused_partition_makes_a_transaction_incomplete() -> None:
    refused = SeenPartition(topic="secret", partition=0, error="TOPIC_AUTHORIZATION_FAILED")
    story = Story().add("AddPartitionsToTxn", refused, transactional_id="t", error=refused.error)
    assert story.end(True).kinds() == ["incomplete_transaction"]


def test_a_similar_name_is_no_typing_error_if_the_topic_is_in_use() -> None:
    finding = BrokerFinding(WarningKind.MISTYPED_TOPIC, "shop", "", {"topic": "order", "other_topic": "orders"})
    assert Story().fetch(0, 0, topic="order").kinds(finding) == ["mistyped_topic"]
    assert Story().fetch(0, 1, topic="order").kinds(finding) == []
    assert Story().fetch(0, 0, topic="order").fetch(0, 1).kinds(finding) == []


def test_skipped_records_are_reported_without_a_group() -> None:
    [warning] = find_warnings(Story().fetch(2, 2, **EXPIRED).look_up(LATEST, 9, 4).fetch(9, 9).requests)
    assert warning.group is None and "group" not in warning.message
    assert "from offset 4 through offset 8" in warning.message
