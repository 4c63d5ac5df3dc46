"""The connection that the task frameworks share."""

from contextlib import closing
from datetime import UTC, datetime, timedelta
from typing import Any
from unittest import mock

import pytest
from harness.waiting import WAIT_MS
from klamm.client import KafkaConfigurationError, KafkaError, MessageSizeTooLargeError
from klamm.client.environment import choose_for_tests
from klamm.tasks.connection import Connection
from klamm.testing import Kit

CONNECTION = Connection(prefix="shop.")


@pytest.mark.parametrize("value", ["one", "another"])
def test_a_global_connection_follows_the_kit_from_test_to_test(klamm: Kit, value: str) -> None:
    CONNECTION.send("mails", value.encode())
    with CONNECTION.consumer("mails", consumer_timeout_ms=WAIT_MS) as jobs, next(jobs) as job:
        assert (job.record.topic, job.value) == ("shop.mails", value.encode())


def test_the_kit_closes_a_connection_that_was_used_without_it(request: pytest.FixtureRequest) -> None:
    with mock.patch.object(CONNECTION, "close") as close:  # its producer could be connected to a real cluster
        request.getfixturevalue("klamm")
    close.assert_called()


@pytest.mark.parametrize("name", ["", "two words", "café", "x" * 242, "__own", "dlq.a", "a.delayed", "a.ladder"])
def test_a_name_that_cannot_be_a_queue_is_refused(name: str) -> None:
    with pytest.raises(KafkaConfigurationError, match="rename the queue"):
        Connection().send(name, b"")


def test_each_client_gets_its_own_arguments(klamm: Kit) -> None:
    with closing(Connection(max_request_size=3_000_000, compression_type="gzip", job_timeout_ms=1)) as connection:
        connection.ensure("mails")
        connection.send("mails", bytes(2_000_000))
        with connection.consumer("mails", consumer_timeout_ms=WAIT_MS) as jobs, next(jobs) as job:
            assert len(job.value) == 2_000_000
            klamm.wait_until(lambda: job.is_lost)


@pytest.mark.parametrize("arguments", [{"max_size": 1}, {"group_id": "a"}, {"value_type": str}, {"send_timeout_ms": 0}])
def test_an_argument_that_cannot_work_is_refused(arguments: dict[str, Any]) -> None:
    with pytest.raises(KafkaConfigurationError, match=next(iter(arguments))):
        Connection(**arguments)


@pytest.mark.parametrize(
    ("queue", "size", "days", "error"),
    [
        ("two words", 0, None, KafkaConfigurationError),
        ("mails", 1000, None, MessageSizeTooLargeError),
        ("mails", 880, 1, MessageSizeTooLargeError),  # it would fit without the header of a delay
        ("mails", 0, 367, KafkaError),
    ],
)
def test_check_raises_what_send_would(queue: str, size: int, days: int | None, error: type[Exception]) -> None:
    choose_for_tests("nowhere.invalid:1")
    connection = Connection(bootstrap_servers="nowhere.invalid:1", max_request_size=1000)
    at = None if days is None else datetime.now(UTC) + timedelta(days=days)
    connection.check("mails", bytes(880))
    for call in (connection.check, connection.send):
        with pytest.raises(error) as raised:
            call(queue, bytes(size), at=at)
        assert raised.type is error
