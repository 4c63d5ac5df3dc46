"""What the failover demo shows, on a terminal and as plain lines."""

import io
from dataclasses import replace
from typing import Any

import pytest
from klamm.cli.demo.view import LiveView, PlainView, Rates, Snapshot
from klamm.proto.broker_pb2 import PartitionDescription
from rich.console import Console


def test_rates_are_per_second_since_the_last_look() -> None:
    now = [100.0]
    rates = Rates(lambda: now[0])
    now[0] += 2
    assert rates.since_last(1000, 500) == (500, 250)
    now[0] += 0.5
    assert rates.since_last(1100, 500) == (200, 0)
    assert rates.elapsed == 2.5


SNAPSHOT = Snapshot(
    total=100,
    sent=50,
    acked=40,
    consumed=30,
    partitions=(
        PartitionDescription(partition=0, leader_id=2, leader_epoch=7, replicas=[1, 2, 3], isr=[2, 3]),
        PartitionDescription(partition=1, leader_id=-1, leader_epoch=8, replicas=[1, 2, 3], isr=[]),
    ),
    high_watermarks={0: 1234},
)


def test_plain_view(capsys: pytest.CaptureFixture[str]) -> None:
    with PlainView() as view:
        view._next = 0.0
        view.show(SNAPSHOT)
        view.show(SNAPSHOT)  # too early for another line
        view.event("something fell")
    lines = capsys.readouterr().out.splitlines()
    assert len(lines) == 2
    assert "acked 40 of 100" in lines[0]
    assert "leaders 2,-1, in sync 2,0" in lines[0]
    assert "something fell" in lines[1]


def _screen(view: LiveView, **options: Any) -> str:
    """What a terminal shows of the view at last."""
    terminal = _terminal(**options)
    with terminal.capture() as shown:
        terminal.print(view._live.get_renderable())  # type: ignore[union-attr]
    return shown.get()


def _terminal(**options: Any) -> Console:
    return Console(file=io.StringIO(), force_terminal=True, width=80, height=24, _environ={"TERM": "xterm"}, **options)


def test_the_live_view_fits_a_small_terminal_and_shows_the_newest_events(monkeypatch: pytest.MonkeyPatch) -> None:
    partitions = tuple(
        PartitionDescription(partition=number, leader_id=2, replicas=[1, 2, 3], isr=[2, 3]) for number in range(6)
    )
    with LiveView(_terminal()) as view:
        monkeypatch.setattr(view._rates, "since_last", lambda *_: (123_456_789_012, 123_456_789_012))
        view.show(replace(SNAPSHOT, partitions=partitions, total=1_234_567, acked=1_234_567, consumed=1_234_567))
        for number in range(40):
            view.event(f"event {number} " + "which is told in more words than fit a line " * (number % 3))
        lines = _screen(view, color_system=None).splitlines()
    assert len(lines) < 24
    assert max(map(len, lines)) <= 80
    text = " ".join(" ".join(lines).split())
    assert "event 39" in text and "event 38" in text and "event 3 " not in text
    assert text.endswith("event 39")


@pytest.mark.parametrize("has_color", [True, False])
def test_the_live_view_colors_what_happens(has_color: bool) -> None:
    with LiveView(_terminal()) as view:
        view.show(SNAPSHOT)
        view.event("kill -9", "fault")
        view.event("another leads", "recovery")
        shown = _screen(view, color_system="standard", no_color=not has_color)
    (killed,) = [line for line in shown.splitlines() if "kill -9" in line]
    (recovered,) = [line for line in shown.splitlines() if "another leads" in line]
    assert ("31m" in killed, "32m" in recovered) == (has_color, has_color)


def test_live_view(capsys: pytest.CaptureFixture[str]) -> None:
    with LiveView() as view:
        view.show(SNAPSHOT)
        view.event("something fell")
    shown = capsys.readouterr().out
    for word in ("broker-2", "2, 3", "1,234", "none", "something fell", "acked 40 of 100"):
        assert word in shown
    (event_line,) = [line for line in shown.splitlines() if "something fell" in line]
    assert "\u2501" not in event_line, "the bar and the first event stand on one line"
