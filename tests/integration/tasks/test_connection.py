"""The connection that the task frameworks share."""

from __future__ import annotations

from unittest import mock

import pytest
from klamm.client import KafkaConfigurationError
from klamm.tasks.connection import Connection
from klamm.testing import Kit

pytestmark = pytest.mark.integration

CONNECTION = Connection(prefix="shop.")


@pytest.mark.parametrize("value", ["one", "another"])
def test_a_global_connection_follows_the_kit_from_test_to_test(klamm: Kit, value: str) -> None:
    CONNECTION.send("mails", value.encode())
    with CONNECTION.consumer("mails", consumer_timeout_ms=30_000) as jobs, next(jobs) as job:
        assert (job.record.topic, job.value) == ("shop.mails", value.encode())


def test_the_kit_closes_a_connection_that_was_used_without_it(request: pytest.FixtureRequest) -> None:
    with mock.patch.object(CONNECTION, "close") as close:  # its producer could be connected to a real cluster
        request.getfixturevalue("klamm")
    close.assert_called()


@pytest.mark.parametrize("name", ["", "two words", "café", "x" * 242, "__own", "dlq.a", "a.delayed", "a.ladder"])
def test_a_name_that_cannot_be_a_queue_is_refused(name: str) -> None:
    with pytest.raises(KafkaConfigurationError, match="rename the queue"):
        Connection().send(name, b"")
