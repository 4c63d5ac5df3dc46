"""`consumer_timeout_ms` of a share consumer ends its loop at an empty queue, and never in an outage."""

import pytest
from klamm.client import Admin, AsyncShareConsumer, KafkaTimeoutError, NewTopic, ShareConsumer
from klamm.testing import Kit


def test_the_loop_ends_after_the_last_job_or_without_a_topic(klamm: Kit) -> None:
    klamm.topic("mails").seed(["ann"])
    with ShareConsumer("mails", "missing", group_id="mailers", consumer_timeout_ms=2_000) as queue:
        values = []
        for job in queue:
            with job:
                values.append(job.value)
    assert values == [b"ann"]


async def test_an_asyncio_loop_ends_too(klamm: Kit) -> None:
    async with AsyncShareConsumer("mails", group_id="mailers", consumer_timeout_ms=0) as queue:
        jobs = [job async for job in queue]
    assert jobs == []


def test_the_loop_raises_while_a_leader_is_away(klamm: Kit) -> None:
    with Admin() as admin:
        admin.create_topics([NewTopic("mails", 1, 1)])
        (topic,) = admin.describe_topics(["mails"])
    with ShareConsumer("mails", group_id="mailers", consumer_timeout_ms=100, default_api_timeout_ms=3_000) as queue:
        klamm.cluster.kill(topic.partitions[0].leader)
        with pytest.raises(KafkaTimeoutError, match="default_api_timeout_ms"):
            next(queue)
