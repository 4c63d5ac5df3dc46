"""A retry of a job is no new event after a restore either."""

import asyncio
from pathlib import Path

import pytest
from harness.waiting import WAIT_MS, WAIT_S, wait_for
from klamm.client import Admin, Producer, ShareConsumer, read
from klamm.deploy.local import LocalCluster
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.restore import restore
from klamm.testing import Kit

SETTINGS = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}


def one_node() -> LocalCluster:
    return LocalCluster(1, 1, combined=True, spare=False, settings=SETTINGS)


def queue_of(servers: str) -> ShareConsumer:
    return ShareConsumer("orders", group_id="orders", bootstrap_servers=servers, consumer_timeout_ms=WAIT_MS)


@pytest.mark.rules("D5")
@pytest.mark.parametrize("is_behind_open_transaction", [False, True])
def test_only_its_queue_gets_a_restored_retry(tmp_path: Path, is_behind_open_transaction: bool) -> None:
    with one_node() as old, one_node() as new:
        servers = old.bootstrap_servers
        with (
            Admin(bootstrap_servers=servers) as admin,
            Producer(bootstrap_servers=servers) as producer,
            Producer(bootstrap_servers=servers, transactional_id="till") as till,
        ):
            admin.ensure_queue("orders", partitions=1, settings={"share.isolation.level": "read_uncommitted"})
            with queue_of(servers) as queue:
                if is_behind_open_transaction:
                    till.init_transactions()
                    till.begin_transaction()
                    till.send("orders", b"open").get(WAIT_S)
                    next(queue).accept().get(WAIT_S)
                producer.send("orders", b"order").get(WAIT_S)
                next(queue).release(delay=1.1).get(WAIT_S)
                with next(queue) as retry:
                    # These headers alone do not make a record a retry.
                    producer.send("orders", b"forwarded", headers=retry.record.headers).get(WAIT_S)
                next(queue).release(delay=1.1).get(WAIT_S)
                unfinished = next(queue)
                wait_for(lambda: admin.count_scheduled(["orders"]) == 0)
                assert not asyncio.run(back_up(tmp_path, bootstrap_servers=servers)).skipped
                if is_behind_open_transaction:
                    till.commit_transaction()
                    # This one rewrites the file with the retries.
                    assert not asyncio.run(back_up(tmp_path, bootstrap_servers=servers)).skipped
                unfinished.accept()

        asyncio.run(restore(tmp_path, bootstrap_servers=new.bootstrap_servers))
        values = [record.value for record in read("orders", bootstrap_servers=new.bootstrap_servers)]
        assert values == [b"open"] * is_behind_open_transaction + [b"order", b"forwarded"]
        with queue_of(new.bootstrap_servers) as queue, next(queue) as job:
            assert (job.value, job.record.offset) == (b"forwarded", unfinished.record.offset)


@pytest.mark.rules("53")
def test_a_retry_that_waits_during_the_backup_stays_a_retry(tmp_path: Path) -> None:
    with one_node() as old:
        servers = old.bootstrap_servers
        with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
            admin.ensure_queue("orders", partitions=1)
            producer.send("orders", b"order").get(WAIT_S)
            with queue_of(servers) as queue:
                next(queue).release(delay=1.1).get(WAIT_S)
                retry = next(queue)
                # Only the flag tells this record from the retry.
                producer.send("orders", b"forwarded", headers=retry.record.headers, delay=7200).get(WAIT_S)
                retry.release(delay=3600).get(WAIT_S)
        assert not asyncio.run(back_up(tmp_path, bootstrap_servers=servers)).skipped

    with LocalCluster(1, 1, combined=True, spare=False, testing=True, settings=SETTINGS) as new:
        asyncio.run(restore(tmp_path, bootstrap_servers=new.bootstrap_servers))
        Kit(new).time.advance(hours=3)
        with queue_of(new.bootstrap_servers) as queue:
            with next(queue) as first:
                pass
            with next(queue) as second:
                assert {first.value, second.value} == {b"order", b"forwarded"}
        values = [record.value for record in read("orders", bootstrap_servers=new.bootstrap_servers)]
        assert values == [b"order", b"forwarded"]
