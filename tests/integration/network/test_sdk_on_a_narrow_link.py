"""The SDK writes and reads records that take longer on the link than its timeouts allow for a response."""

import logging
import os
from pathlib import Path

import pytest
from harness.network.cluster import Cluster
from harness.network.lab import CLIENT, NODES, Lab
from klamm.client import Consumer, Producer, ShareConsumer

_MBIT = 1
_TIMEOUT_MS = 5_000
_LARGE = os.urandom(900_000)  # over 7 seconds on this link


def test_a_large_record_crosses_a_narrow_link_with_tls_and_logins(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with Lab(hosts=1) as lab, Cluster(lab, tmp_path, controllers=(1,), brokers=(1,), secure=True) as cluster:
        cluster.create_topic("large", [[1]])
        settings = cluster.sdk_settings() | {"request_timeout_ms": _TIMEOUT_MS}
        with ShareConsumer("large", group_id="workers", **settings) as worker:
            assert worker.poll(0) is None  # it has joined, so it misses nothing
            with lab.impair(CLIENT, NODES, mbit=_MBIT, delay_ms=15):
                with Producer(retries=0, **settings) as producer:
                    assert producer.send("large", _LARGE).get().offset == 0

                job = worker.poll(60_000)
                assert job is not None
                with job:
                    assert job.value == _LARGE

                with Consumer("large", auto_offset_reset="earliest", consumer_timeout_ms=60_000, **settings) as reader:
                    assert next(iter(reader)).value == _LARGE

    assert [record.message for record in caplog.records if record.levelno >= logging.WARNING] == []
