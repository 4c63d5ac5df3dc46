"""The model refuses what users would not expect."""

import pytest

from campaigns.together.model import HOLD_HOURS, DisagreementError, Record, Row, Topic

STARTS = {0: 0}


def topic_with(policy, *pairs):
    topic = Topic("a", 1, policy, segment_bytes=500, first_id=0)
    topic.store([Record(offset, key, value, partition=0, offset=offset) for offset, (key, value) in enumerate(pairs)])
    topic.allow_deletions(now=0)
    return topic


def deliveries(*records):
    return [(record.id, record.row) for record in records]


@pytest.mark.parametrize(
    ("policy", "offsets", "kind"),
    [
        ("delete", [1, 2], "lost record"),
        ("compact", [1], "lost record"),
        ("compact", [0, 2], "old value"),
        ("compact", [1, 2, 2], "order"),
        ("compact", [2, 1], "order"),
    ],
)
def test_wrong_contents_are_refused(policy, offsets, kind):
    topic = topic_with(policy, (b"ann", b"1"), (b"ann", None), (b"bob", b"2"))
    rows = topic.rows()
    topic.verify(rows, STARTS, "read")
    with pytest.raises(DisagreementError, match=kind):
        topic.verify([rows[offset] for offset in offsets], STARTS, "read")


def test_neither_a_retry_nor_a_trimmed_record_may_be_read():
    topic = topic_with("delete", (b"ann", b"1"))
    with pytest.raises(DisagreementError, match="unwritten record"):
        topic.verify([*topic.rows(), Row(0, 1, b"ann", b"1")], STARTS, "read")
    topic.give_up({0: 1})
    with pytest.raises(DisagreementError, match="deleted record"):
        topic.verify(topic.rows(), STARTS, "read")


def test_a_tombstone_must_stay_for_a_group_and_must_go_after_the_hold():
    topic = topic_with("compact", (b"ann", b"1"), (b"ann", None))
    value, tombstone = topic.records
    topic.group.commit({0: 1}, now=0)
    assert list(topic.age(now=2)) == list(topic.age(now=4)) == [value]
    assert not tombstone.may_go
    assert list(topic.age(now=HOLD_HOURS)) == [value, tombstone]


def test_the_retention_must_stop_at_an_unfinished_job():
    topic = topic_with("delete", (b"ann", b"1"), (b"bob", b"2"), (b"eve", b"3"))
    topic.has_retention = True
    topic.add_queue("mails", now=0)
    queue = topic.queues["mails"]
    for job in queue.match(deliveries(*topic.records[::2])):
        queue.finish(job)
    topic.age(now=2)
    assert [record.may_go for record in topic.records] == [True, False, False]


def test_a_retry_comes_once_when_it_is_due_and_not_after_a_reset():
    topic = topic_with("delete", (b"ann", b"1"))
    topic.add_queue("mails", now=0)
    queue = topic.queues["mails"]
    queue.pause(*queue.match(deliveries(*topic.records)))
    retry = (0, Row(0, 1, b"ann", b"1"))
    with pytest.raises(DisagreementError, match="extra job"):
        queue.match([retry])
    topic.end_delays({0: 1})
    with pytest.raises(DisagreementError, match="lost retry"):
        topic.verify_jobs(queue, [])
    topic.verify_jobs(queue, [retry])
    queue.begin_again(topic.records, now=0)
    with pytest.raises(DisagreementError, match="extra job"):
        topic.verify_jobs(queue, [*deliveries(*topic.records), retry])
