"""Durations as `klamm time advance` takes them."""

import pytest
import typer
from klamm.cli.moved_time import parse_duration


@pytest.mark.parametrize(
    ("text", "seconds"), [("46s", 46), ("500ms", 0.5), ("1.5m", 90), ("1h30m", 5400), ("8d", 8 * 86_400)]
)
def test_durations(text: str, seconds: float) -> None:
    assert parse_duration(text).total_seconds() == seconds


@pytest.mark.parametrize("text", ["", "46", "0s", "-1s", "s", "1y", "9" * 19 + "d", "9" * 20 + "d"])
def test_what_is_no_duration(text: str) -> None:
    with pytest.raises(typer.BadParameter, match="such as 46s"):
        parse_duration(text)
