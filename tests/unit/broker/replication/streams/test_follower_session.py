"""What a follower sends to its leader besides its positions."""

import logging
from random import Random

import pytest
from harness.follower import follower_of, image, response
from harness.keyed_logs import CleanedDisk
from klamm.broker.replication.streams.follower_session import FollowerSession
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerEpoch, BrokerId
from klamm.proto.replication_pb2 import ReplicaFetchResponse


@pytest.mark.rules("11")
def test_a_round_is_sent_back_to_the_leader_of_that_epoch_alone() -> None:
    partition = follower_of(CleanedDisk(), 1)
    session = FollowerSession(BrokerId(1), BrokerId(2), Random(1))
    session.partitions[partition.key] = partition

    def sent_back() -> int:
        [position] = session.request(BrokerEpoch(7), [partition.key]).positions
        return position.confirmed_round

    def receive_round(number: int, leader_epoch: int) -> None:
        data = response(partition)
        data.leader_epoch, data.confirm_round = leader_epoch, number
        data.topic_id, data.partition = partition.key
        session.receive(ReplicaFetchResponse(partitions=[data]))

    assert sent_back() == 0
    receive_round(3, 1)
    assert sent_back() == 3
    receive_round(0, 1)
    assert sent_back() == 3
    receive_round(5, 2)
    assert sent_back() == 3, "of an epoch that it does not know"
    assert partition.follow(image(leader=2, isr=(2,), epoch=2))
    assert sent_back() == 0


@pytest.mark.parametrize(
    ("error", "level"),
    [
        (ErrorCode.UNKNOWN_TOPIC_ID, logging.INFO),
        (ErrorCode.NOT_LEADER_OR_FOLLOWER, logging.INFO),
        (ErrorCode.KAFKA_STORAGE_ERROR, logging.WARNING),
    ],
)
def test_a_leader_that_has_newer_metadata_is_no_reason_for_a_warning(
    error: ErrorCode, level: int, caplog: pytest.LogCaptureFixture
) -> None:
    """Each deleted topic and each election would leave warnings about which nobody can do anything."""
    partition = follower_of(CleanedDisk(), 1)
    session = FollowerSession(BrokerId(1), BrokerId(2), Random(1))
    session.partitions[partition.key] = partition
    data = response(partition)
    data.error_code = error
    data.topic_id, data.partition = partition.key
    with caplog.at_level(logging.INFO):
        session.receive(ReplicaFetchResponse(partitions=[data]))
    assert [record.levelno for record in caplog.records if "replica_fetch_failed" in record.message] == [level]
