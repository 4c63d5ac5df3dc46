"""The leader's end of one follower's stream: each request is answered once, within the follower's credit."""

import errno

import pytest
from harness.leader_session import TOPIC_ID, SessionFixture, at
from klamm.broker.replication.streams.leader_session import (
    AHEAD_POSITIONS_MAX,
    HIGH_WATERMARK_DELAY_MS,
    PROMPT_DELAY_MS,
    RESPONSE_BYTES_MAX,
    RESPONSE_MS_MAX,
    RESPONSE_PARTITIONS_MAX,
    SMALL_BYTES,
    LeaderSession,
)
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import (
    BrokerEpoch,
    BrokerId,
    Offset,
)
from klamm.proto.replication_pb2 import ReplicaFetchRequest, ReplicaPosition


def test_an_armed_partition_is_answered_once_and_at_once() -> None:
    fixture = SessionFixture()
    fixture.arm(at(0))
    assert (fixture.responses(), fixture.woken) == ([], 0)
    fixture.append()
    fixture.append()
    assert fixture.woken == 1
    [data] = fixture.responses()
    assert (data.fetch_offset, data.leader_epoch, len(data.records) > 100) == (0, 5, True)
    fixture.append()
    assert fixture.responses() == []
    assert fixture.session.armed_count == 0


@pytest.mark.rules("11")
def test_an_older_epoch_is_refused_and_a_newer_one_waits_for_metadata() -> None:
    fixture = SessionFixture()
    fixture.append()
    fixture.arm(at(0, epoch=4))
    assert [data.error_code for data in fixture.responses()] == [ErrorCode.FENCED_LEADER_EPOCH]
    fixture.arm(at(0, epoch=6))
    assert fixture.responses() == []
    fixture.session.metadata_changed()
    assert fixture.responses() == []
    fixture.lead(fixture.partitions[TOPIC_ID.bytes, 0], 6)
    fixture.session.metadata_changed()
    [data] = fixture.responses()
    assert (data.error_code, data.leader_epoch, bool(data.records)) == (0, 6, True)


@pytest.mark.hole("5-unknown-partitions")
def test_positions_of_partitions_that_do_not_exist_are_not_kept_without_bound() -> None:
    fixture = SessionFixture()
    fixture.append()
    numbers = range(1, AHEAD_POSITIONS_MAX + 1)
    unknown = ReplicaFetchRequest(positions=[at(0, number) for number in numbers])
    assert fixture.session.accepts(unknown)
    fixture.session.receive(unknown)
    assert fixture.session.accepts(ReplicaFetchRequest(positions=[at(0)]))
    assert not fixture.session.accepts(unknown)
    fixture.session.receive(
        ReplicaFetchRequest(
            positions=[ReplicaPosition(topic_id=TOPIC_ID.bytes, partition=number, remove=True) for number in numbers]
        )
    )
    assert fixture.session.accepts(unknown)


def test_a_partition_not_known_yet_waits_for_metadata() -> None:
    fixture = SessionFixture()
    fixture.arm(at(0, 7))
    assert fixture.responses() == []
    partition = fixture.make(7)
    fixture.partitions[partition.key] = partition
    fixture.append(7)
    fixture.session.metadata_changed()
    assert [bool(data.records) for data in fixture.responses()] == [True]


@pytest.mark.rules("12")
def test_a_diverging_position_gets_the_divergence_and_does_not_count() -> None:
    fixture = SessionFixture()
    partition = fixture.partitions[TOPIC_ID.bytes, 0]
    fixture.append()
    fixture.append()
    fixture.arm(at(9, last_epoch=3))
    [data] = fixture.responses()
    assert data.HasField("diverging_epoch") and not data.records
    fixture.arm(at(9, last_epoch=5))
    [data] = fixture.responses()
    assert (data.diverging_epoch.epoch, data.diverging_epoch.end_offset) == (5, 2)
    assert partition.leader is not None
    assert partition.leader.state.followers[BrokerId(2)].log_end_offset == -1


def test_out_of_range() -> None:
    fixture = SessionFixture()
    partition = fixture.partitions[TOPIC_ID.bytes, 0]
    for _ in range(5):
        fixture.append()
    partition.log.advance_log_start_to(Offset(3))
    fixture.arm(at(1, last_epoch=5))
    [data] = fixture.responses()
    assert (data.error_code, data.log_start_offset) == (ErrorCode.OFFSET_OUT_OF_RANGE, 3)


def test_a_high_watermark_waits_for_records_to_ride_on() -> None:
    fixture = SessionFixture()
    partition = fixture.partitions[TOPIC_ID.bytes, 0]
    fixture.append()
    assert partition.leader is not None
    partition.leader.follower_fetched(BrokerId(3), BrokerEpoch(3), Offset(1), 1_000)
    fixture.arm(at(1, last_epoch=5))  # this moves the high watermark
    assert (partition.high_watermark, fixture.later, fixture.responses()) == (1, [HIGH_WATERMARK_DELAY_MS], [])
    fixture.session.release_lazy()
    [data] = fixture.responses()
    assert (data.high_watermark, data.records) == (1, b"")
    fixture.arm(at(1, last_epoch=5, high_watermark=1))
    assert (len(fixture.later), fixture.responses()) == (1, [])


def test_a_log_start_is_sent_sooner_because_deletions_wait_for_it() -> None:
    fixture = SessionFixture()
    partition = fixture.partitions[TOPIC_ID.bytes, 0]
    fixture.append()
    assert partition.leader is not None
    partition.leader.follower_fetched(BrokerId(3), BrokerEpoch(3), Offset(1), 1_000)
    fixture.arm(at(1, last_epoch=5))
    partition.leader.advance_log_start_to(Offset(1))
    assert (fixture.later, fixture.responses()) == ([HIGH_WATERMARK_DELAY_MS, PROMPT_DELAY_MS], [])
    fixture.session.release_lazy()
    assert [(data.high_watermark, data.log_start_offset) for data in fixture.responses()] == [(1, 1)]


def test_credit_bounds_what_is_under_way() -> None:
    fixture = SessionFixture(partitions=40)
    fixture.prove_link_fast()
    for number in range(40):
        fixture.append(number, size=100_000)
    fixture.arm(*(at(0, number) for number in range(40)), credit=1_500_000)
    sent = 0
    while data := fixture.responses():
        size = sum(len(each.records) for each in data)
        assert size <= RESPONSE_BYTES_MAX + 100_200
        sent += size
    assert 1_500_000 <= sent <= 1_500_000 + 100_200
    fixture.arm(credit=300_000)
    assert len(fixture.responses()) >= 2


def test_a_message_is_about_so_many_partitions_and_no_more() -> None:
    """Thousands of partitions may have news at once. Writing or reading one message about all of them would block."""
    count = 2 * RESPONSE_PARTITIONS_MAX + 1
    fixture = SessionFixture(partitions=count)
    for number in range(count):
        fixture.append(number)
    fixture.arm(*(at(0, number) for number in range(count)))
    sizes, seen = [], set()
    while data := fixture.responses():
        sizes.append(len(data))
        seen |= {each.partition for each in data}
    assert sizes == [RESPONSE_PARTITIONS_MAX, RESPONSE_PARTITIONS_MAX, 1]
    assert len(seen) == count


def test_what_is_appended_before_the_answer_to_a_small_message_goes_out_together() -> None:
    fixture = SessionFixture(partitions=3)
    fixture.arm(*(at(0, number) for number in range(3)))
    fixture.append(0)
    assert [data.partition for data in fixture.responses()] == [0]
    for number in (1, 2):
        fixture.append(number)
        assert fixture.responses() == []
    fixture.arm(at(1, 0, last_epoch=5))
    assert {data.partition for data in fixture.responses()} == {1, 2}


def test_a_follower_that_does_not_answer_for_one_partition_soon_gets_the_others() -> None:
    fixture = SessionFixture(partitions=2)
    fixture.arm(at(0, 0), at(0, 1))
    fixture.append(0)
    fixture.responses()
    fixture.append(1)
    assert fixture.responses() == []
    assert fixture.later == [RESPONSE_MS_MAX]
    fixture.host.clock.now_ms += RESPONSE_MS_MAX
    woken = fixture.woken
    fixture.session.time_passed()
    assert fixture.woken == woken + 1
    assert [data.partition for data in fixture.responses()] == [1]


def test_large_messages_do_not_wait_for_answers() -> None:
    fixture = SessionFixture(partitions=2)
    fixture.prove_link_fast()
    fixture.arm(at(0, 0), at(0, 1))
    for number in (0, 1):
        fixture.append(number, size=SMALL_BYTES)
        assert [data.partition for data in fixture.responses()] == [number]


def test_a_high_watermark_is_not_sent_early_because_somebody_else_is_woken() -> None:
    fixture = SessionFixture()
    partition = fixture.partitions[TOPIC_ID.bytes, 0]
    fixture.append()
    assert partition.leader is not None
    partition.leader.follower_fetched(BrokerId(3), BrokerEpoch(3), Offset(1), 1_000)
    fixture.arm(at(1, last_epoch=5))
    fixture.host.clock.now_ms += HIGH_WATERMARK_DELAY_MS - 1
    fixture.session.time_passed()
    assert (fixture.responses(), fixture.later) == ([], [HIGH_WATERMARK_DELAY_MS, 1])
    fixture.host.clock.now_ms += 1
    fixture.session.time_passed()
    assert [data.high_watermark for data in fixture.responses()] == [1]


def test_a_slow_partition_does_not_hold_up_its_neighbour() -> None:
    fixture = SessionFixture(partitions=2)
    fixture.append(1)
    fixture.disk.fail_next("pread", errno.ENOMEM, path_end="t-0/00000000000000000000.log")
    fixture.append(0)
    fixture.arm(at(0, 0), at(0, 1))
    found = {data.partition: data for data in fixture.responses()}
    assert found[0].error_code == ErrorCode.KAFKA_STORAGE_ERROR
    assert found[1].records
    assert fixture.host.asked == ["failed"]


def test_lost_leadership_wakes_armed_streams() -> None:
    fixture = SessionFixture()
    fixture.arm(at(0))
    partition = fixture.partitions[TOPIC_ID.bytes, 0]
    partition.close(ErrorCode.NOT_LEADER_OR_FOLLOWER)
    assert [data.error_code for data in fixture.responses()] == [ErrorCode.NOT_LEADER_OR_FOLLOWER]
    fixture.arm(at(0))
    del fixture.partitions[partition.key]
    assert [data.error_code for data in fixture.responses()] == [ErrorCode.UNKNOWN_TOPIC_ID]


def test_a_closed_stream_is_forgotten() -> None:
    fixture = SessionFixture()
    fixture.arm(at(0))
    partition = fixture.partitions[TOPIC_ID.bytes, 0]
    assert partition.leader is not None and len(partition.leader.armed) == 1
    fixture.session.close()
    assert not partition.leader.armed
    fixture.arm(at(0))
    fixture.arm(ReplicaPosition(topic_id=TOPIC_ID.bytes, partition=0, remove=True))
    assert not partition.leader.armed


def test_a_replica_that_is_not_assigned_yet_waits_for_metadata() -> None:
    fixture = SessionFixture()
    fixture.append()
    other = LeaderSession(
        BrokerId(9),
        BrokerEpoch(9),
        partitions=fixture.partitions,
        clock=fixture.host.clock,
        wake=lambda: None,
        wake_later=lambda _: None,
    )
    other.receive(ReplicaFetchRequest(broker_id=9, broker_epoch=9, positions=[at(0)], credit_bytes=1))
    assert other.next_response() is None


def test_a_round_goes_out_at_once_and_only_a_position_that_was_sent_after_it_ends_it() -> None:
    fixture = SessionFixture()
    partition = fixture.partitions[TOPIC_ID.bytes, 0]
    assert partition.leader is not None
    confirmed: list[bool] = []
    fixture.arm(at(0))
    partition.leader.confirm(confirmed.append)
    assert fixture.woken == 1
    [data] = fixture.responses()
    assert (data.confirm_round, data.error_code, data.records) == (1, 0, b"")
    fixture.arm(at(0))  # sent before the answer arrived: it may have been in flight for long
    assert (fixture.responses(), confirmed) == ([], []), "it was told already"
    partition.leader.ticked(1_500)
    assert [data.confirm_round for data in fixture.responses()] == [1], "it may have passed over it"
    fixture.arm(at(0, confirmed=1))
    assert (fixture.responses(), confirmed) == ([], []), "broker 3 is in sync, too"
    partition.leader.confirmed(BrokerId(3), 1)
    assert confirmed == [True]
    fixture.append()
    [data] = fixture.responses()
    assert data.confirm_round == 0


def test_rounds_that_come_while_one_is_on_its_way_end_with_the_next_answer() -> None:
    fixture = SessionFixture()
    partition = fixture.partitions[TOPIC_ID.bytes, 0]
    assert partition.leader is not None
    confirmed: list[str] = []
    fixture.arm(at(0))
    partition.leader.confirm(lambda _: confirmed.append("first"))
    assert [data.confirm_round for data in fixture.responses()] == [1]
    partition.leader.confirm(lambda _: confirmed.append("second"))
    partition.leader.confirm(lambda _: confirmed.append("third"))
    assert fixture.responses() == []
    partition.leader.confirmed(BrokerId(3), 3)
    fixture.arm(at(0, confirmed=1))
    assert confirmed == ["first"]
    assert [data.confirm_round for data in fixture.responses()] == [3]
    fixture.arm(at(0, confirmed=3))
    assert confirmed == ["first", "second", "third"]


def test_a_position_of_another_epoch_ends_no_round() -> None:
    fixture = SessionFixture()
    partition = fixture.partitions[TOPIC_ID.bytes, 0]
    assert partition.leader is not None
    confirmed: list[bool] = []
    partition.leader.confirmed(BrokerId(3), 7)  # never asked
    partition.leader.confirm(confirmed.append)
    partition.leader.confirmed(BrokerId(3), 1)
    fixture.arm(at(0, epoch=4, confirmed=1))
    fixture.arm(at(0, epoch=6, confirmed=1))
    assert confirmed == []
    fixture.lead(partition, 6)
    assert confirmed == [False]
