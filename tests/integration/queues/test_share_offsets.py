"""The offsets of share groups through real brokers: the admin client, coordinators and the leaders of partitions."""

from uuid import uuid4

import pytest
from klamm.client import (
    Admin,
    GroupIdNotFoundError,
    NewTopic,
    Producer,
    ShareOffsets,
    ShareRange,
    ShareRecordState,
    ShareSnapshot,
    TopicPartition,
    UnknownTopicOrPartitionError,
)
from klamm.deploy.local import LocalCluster
from klamm.proto.errors import InvalidRequestError


def test_snapshots_are_set_read_and_deleted_and_leaders_give_the_lag(plain_cluster: LocalCluster) -> None:
    name = f"shared-{uuid4().hex[:8]}"
    partitions = [TopicPartition(name, number) for number in range(3)]
    snapshot = ShareSnapshot(
        2, (ShareRange(2, 2, ShareRecordState.AVAILABLE, 3), ShareRange(3, 6, ShareRecordState.ACKNOWLEDGED, 1))
    )
    with Admin(bootstrap_servers=plain_cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(name, 3)])
        with Producer(bootstrap_servers=plain_cluster.bootstrap_servers) as producer:
            for number in range(30):
                producer.send(name, b"job", partition=number % 3)
        with pytest.raises(GroupIdNotFoundError):
            admin.list_share_group_offsets(name)

        admin.alter_share_group_offsets(name, dict(zip(partitions, (snapshot, 4, 10), strict=True)))
        assert admin.describe_share_groups([name])[name][:3] == (name, "Empty", "share")
        assert name in [group.group_id for group in admin.list_share_groups()]
        assert list(admin.list_share_group_snapshots(name).values()) == [snapshot, ShareSnapshot(4), ShareSnapshot(10)]
        assert admin.list_share_group_offsets(name) == {
            partitions[0]: ShareOffsets(2, 10, lag=4, waiting=4, attempts=(0, 0, 1)),
            partitions[1]: ShareOffsets(4, 10, lag=6, waiting=6),
            partitions[2]: ShareOffsets(10, 10, lag=0),
        }
        with pytest.raises(InvalidRequestError, match="must not be negative"):
            admin.alter_share_group_offsets(name, {partitions[0]: -5})

        admin.delete_share_group_offsets(name, [name])
        assert admin.list_share_group_offsets(name) == {}
        with pytest.raises(UnknownTopicOrPartitionError, match="no offset information"):
            admin.delete_share_group_offsets(name, [name])
        admin.delete_share_groups([name])
        with pytest.raises(GroupIdNotFoundError):
            admin.describe_share_groups([name])
        admin.delete_topics([name])
