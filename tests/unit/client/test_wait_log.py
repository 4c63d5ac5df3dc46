"""What a producer logs while it waits."""

from __future__ import annotations

import logging

import pytest
from klamm.client.produce.wait_log import coordinator_wait_log, logger
from klamm.proto.errors import KafkaError


def test_only_a_long_wait_for_the_coordinator_is_logged_and_only_once(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, logger.name)
    on_retry = coordinator_wait_log(iter([0, 100, 2500, 5000]).__next__)
    for reason in ("early", "late", "later"):
        on_retry(KafkaError(reason))
    assert caplog.messages == ["Waiting for the transaction coordinator: late."]
