"""The rules for queues that need no cluster: dead letters, sums, and offsets after a restore."""

import random
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, cast

import pytest
from klamm.client import ConsumerRecord, KafkaError, OffsetAndMetadata, Producer, TopicPartition
from klamm.client.admin.share_structs import ShareOffsets, ShareRange, ShareRecordState, ShareSnapshot
from klamm.client.sent_back import Progress
from klamm.console.records.masks import Mask, mask_of_record
from klamm.operations.archive.share_groups import trimmed
from klamm.operations.dead_letters import (
    DeadLetter,
    LostJobError,
    Origin,
    Sender,
    UnverifiedCopyError,
    job_of,
    origin_of,
)
from klamm.operations.queues import Backlog, attempts_text, backlog_of

DONE, OPEN = ShareRecordState.ACKNOWLEDGED, ShareRecordState.AVAILABLE


def headers(offset: object = 7, topic: str = "mails") -> list[tuple[str, bytes | None]]:
    texts = {"topic": topic, "partition": 0, "offset": offset, "group": "g", "delivery.count": 2, "message": "why"}
    return [("trace", b"t"), *((f"__dlq.errors.{name}", str(text).encode()) for name, text in texts.items())]


def dead_letter(offset: int, value: bytes | None = b"job", topic: str = "mails") -> DeadLetter:
    record = ConsumerRecord("dlq.g", 0, 0, offset, 1, 0, None, value, headers(offset, topic), None, -1, -1, -1)
    if value is None:
        record = record._replace(headers=record.headers[1:])
    return DeadLetter(record, cast(Origin, origin_of(record.headers)))


class FakeProducer:
    def __init__(self) -> None:
        self.done: list[Any] = []

    @contextmanager
    def transaction(self) -> Iterator[None]:
        yield
        self.done.append("commit")

    def send(self, topic: str, value: bytes, *_: Any) -> None:
        self.done.append(value)

    def send_offsets_to_transaction(self, offsets: dict[TopicPartition, OffsetAndMetadata], group: str) -> None:
        self.done.append((group, *map(Progress.of, offsets.values())))


def send(producer: FakeProducer, dead_letters: list[DeadLetter], until: int = 0, **options: Any) -> list[LostJobError]:
    def read(on_dead_letter: Any) -> None:
        for each in dead_letters:
            on_dead_letter(each)

    sender = Sender(cast(Producer, producer), "g", {TopicPartition("dlq.g", 0): Progress(until)})
    job = partial(job_of, partitions=[TopicPartition("mails", 0)], originals=lambda *_: None, trust_copies=True)
    return sender.send_all(read, job, **{"limit": None, "skip_lost": False, **options})


def test_the_headers_name_the_job() -> None:
    assert origin_of(headers()) == Origin("g", "mails", 0, 7, 2, "why")
    assert [origin_of(each) for each in ([], headers("x"), headers(2**63))] == [None] * 3


ORIGINAL = dead_letter(1).record._replace(topic="mails", headers=[("trace", b"t")])


def find(dead: DeadLetter, original: ConsumerRecord | None, *, trust_copies: bool = False) -> ConsumerRecord:
    return job_of(dead, [TopicPartition("mails", 0)], lambda *_: original, trust_copies=trust_copies)


def test_the_original_is_sent_if_the_dead_letter_equals_it_or_has_no_copy() -> None:
    assert find(dead_letter(1), ORIGINAL) is ORIGINAL
    assert find(dead_letter(1, None), ORIGINAL) is ORIGINAL
    assert find(dead_letter(1, None), ORIGINAL, trust_copies=True) is ORIGINAL
    earlier_dead_letter = dead_letter(5, topic="orders").record
    assert find(dead_letter(1), earlier_dead_letter) is earlier_dead_letter


@pytest.mark.hole("56-forged-dead-letter")
@pytest.mark.parametrize("change", [{"value": b"other"}, {"value": None}, {"key": b""}, {"headers": []}, None])
def test_a_copy_needs_trust_if_its_original_differs_or_is_gone(change: dict[str, Any] | None) -> None:
    original = None if change is None else ORIGINAL._replace(**change)
    with pytest.raises(UnverifiedCopyError):
        find(dead_letter(1), original)
    job = find(dead_letter(1), original, trust_copies=True)
    assert (job.key, job.value, job.headers) == (None, b"job", [("trace", b"t")])


def test_a_copy_that_has_only_headers_is_compared_too() -> None:
    dead = dead_letter(1)._replace(record=dead_letter(1).record._replace(value=None))
    with pytest.raises(UnverifiedCopyError):
        find(dead, ORIGINAL)


def test_even_a_trusted_copy_goes_only_to_a_partition_that_the_group_reads() -> None:
    with pytest.raises(LostJobError, match="does not read this partition"):
        find(dead_letter(1, topic="payments"), ORIGINAL, trust_copies=True)
    elsewhere = dead_letter(1)._replace(origin=dead_letter(1).origin._replace(partition=7))
    with pytest.raises(LostJobError, match="mails-7"):  # the producer's error could not be passed over
        find(elsewhere, ORIGINAL, trust_copies=True)


def test_sending_stops_at_a_lost_job_and_keeps_what_it_has_done() -> None:
    dead_letters = [dead_letter(0), dead_letter(1, None), dead_letter(2)]
    with pytest.raises(LostJobError, match="mails-0 at offset 1: the dead letter has no copy"):
        send(producer := FakeProducer(), dead_letters)
    assert producer.done == [b"job", ("klamm-sent-back.g", Progress(1)), "commit"]
    assert len(send(producer := FakeProducer(), dead_letters, skip_lost=True)) == 1
    assert producer.done == [b"job", b"job", ("klamm-sent-back.g", Progress(3, {1})), "commit"]


def test_sending_some_again_does_not_forget_that_later_ones_were_sent() -> None:
    send(producer := FakeProducer(), [dead_letter(0), dead_letter(1)], until=2, limit=1)
    assert producer.done == [b"job", ("klamm-sent-back.g", Progress(2)), "commit"]


def test_a_dead_letter_that_was_sent_back_is_not_skipped_later() -> None:
    send(producer := FakeProducer(), [dead_letter(0, None)], until=2, skip_lost=True)
    assert producer.done == [("klamm-sent-back.g", Progress(2)), "commit"]


def test_skipped_dead_letters_count_until_they_are_deleted() -> None:
    progress = Progress(5, {1, 3})
    assert [progress.count_open(first, 7) for first in (0, 2, 6)] == [4, 3, 1]


def test_the_progress_holds_long_runs_of_skipped_dead_letters_and_refuses_what_does_not_fit() -> None:
    progress = Progress(40_000, set(range(0, 40_000, 2)))
    assert Progress.of(progress.to_commit()) == progress
    with pytest.raises(KafkaError, match="Discard"):
        Progress(10**9, set(random.Random(1).sample(range(10**9), 2_000))).to_commit()


@pytest.mark.parametrize("metadata", ["", "a note", "skipped:", "skipped:AAAA", "skipped:ä"])
def test_other_metadata_names_no_skipped_dead_letter(metadata: str) -> None:
    assert Progress.of(OffsetAndMetadata(3, metadata)) == Progress(3)


def test_a_backlog_says_what_it_lacks() -> None:
    some = [ShareOffsets(0, 9, 9, 5, 2, 1, 1, (3,), "no topic"), ShareOffsets(0, 1, 1, 1, attempts=(0, 0, 1))]
    assert backlog_of([*some, ShareOffsets(4)]) == Backlog(10, 6, 2, 1, 1, (3, 0, 1), 1, ("no topic",))
    assert attempts_text((3, 0, 1)) == "3 at 1, 1 at 3"


def test_a_restore_forgets_the_jobs_that_the_backup_lacks() -> None:
    ranges = ShareRange(12, 12, OPEN, 2), ShareRange(13, 16, DONE, 0), ShareRange(18, 30, DONE, 0)
    snapshot = ShareSnapshot(12, ranges)
    assert trimmed(snapshot, 31) == snapshot
    assert trimmed(snapshot, 15) == ShareSnapshot(12, (ranges[0], ShareRange(13, 14, DONE, 0)))
    assert trimmed(snapshot, 10) == ShareSnapshot(10)


def test_the_masks_of_a_topic_hold_for_its_dead_letters() -> None:
    masks = (Mask("mails", value=frozenset({"to"}), headers=frozenset("*")),)
    mask = mask_of_record("dlq.g", headers(), masks)
    assert (mask.value, mask.headers) == ({"to"}, {"*", "__dlq.errors.message"})
    assert not mask_of_record("dlq.g", headers(topic="orders"), masks).headers
