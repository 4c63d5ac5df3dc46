"""Waiting for a node that must read a lot before it serves."""

import os
import selectors
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from klamm.deploy.machine import node_process
from klamm.deploy.machine.errors import NodeStartError
from klamm.deploy.machine.node_process import NodeProcess, ProcessIdentity, await_ready

SILENCE_SECONDS = 50.0


def _await(monkeypatch: pytest.MonkeyPatch, folder: Path, lines: list[bytes]) -> list[str]:
    """The node logs its next line after each period of silence. Returns the progress messages."""
    out, into = os.pipe()
    now = 0.0

    class Selector(selectors.DefaultSelector):
        def select(self, timeout: float | None = None) -> Any:
            nonlocal now
            assert timeout is not None
            now += min(timeout, SILENCE_SECONDS)
            if timeout < SILENCE_SECONDS or not lines:
                return []
            os.write(into, lines.pop(0))
            return super().select(0)

    monkeypatch.setattr(node_process, "monotonic", lambda: now)
    monkeypatch.setattr(node_process, "selectors", SimpleNamespace(DefaultSelector=Selector, EVENT_READ=1))
    spec: Any = SimpleNamespace(process="broker-1", log_path=folder / "log.txt")
    reported: list[str] = []
    with os.fdopen(out, "rb") as stdout, os.fdopen(into, "wb"):
        popen: Any = SimpleNamespace(stdout=stdout)
        await_ready([NodeProcess(spec, popen, ProcessIdentity(1, ""))], timeout_s=60, on_progress=reported.append)
    return reported


def test_a_node_that_reports_progress_gets_more_time(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    lines = [b"STARTING 1 of 2 logs are loaded\n", b"STARTING 2 of 2 logs are loaded\nREA", b"DY node=broker-1\n"]
    assert _await(monkeypatch, tmp_path, lines) == [
        "broker-1: 1 of 2 logs are loaded",
        "broker-1: 2 of 2 logs are loaded",
    ]


def test_a_node_that_falls_silent_times_out(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    with pytest.raises(NodeStartError, match="it was not ready within"):
        _await(monkeypatch, tmp_path, [b"STARTING 1 of 2 logs are loaded\n"])
