"""The thread that reports stalls outlives its own errors."""

import asyncio
from unittest.mock import Mock

import pytest
from harness.kafka_listener import soon
from klamm.base.background import watch_failures
from klamm.broker.detection import stall_watch
from klamm.broker.detection.stall_watch import StallWatch
from klamm.proto.identifiers import BrokerId


async def test_the_watch_is_reported_and_begins_again_after_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stall_watch, "_FIRST_LOOK_S", 0.001)
    monkeypatch.setattr(stall_watch, "_RESTART_PAUSE_S", 0.001)
    monkeypatch.setattr(stall_watch, "blocking_controller_channel", Mock(side_effect=[KeyError(), Mock()]))
    last_heartbeat = Mock(return_value=None)
    watch = StallWatch(BrokerId(1), last_heartbeat, lambda: ["controller"], Mock(), Mock(), grace_ms=1)
    reported: list[str] = []

    with watch_failures(asyncio.get_running_loop(), lambda name, _: reported.append(name)):
        watch.start()
        try:
            await soon(lambda: last_heartbeat.called and bool(reported))
        finally:
            watch.stop()
    assert reported == ["stall-watch"]
