"""Which lines in the log of a node fail a campaign."""

from pathlib import Path

import pytest

from campaigns.cluster.cluster import unexpected_errors_in_logs


@pytest.mark.parametrize(
    "text",
    [
        "Traceback (most recent call last):",
        "2026 CRITICAL broker-1 broker_failed",
        "invariant broken: hw <= leo",
        "ERROR certificates_not_exchanged the old ones stay in use",
    ],
)
def test_unexpected_errors_are_found_with_their_place(tmp_path: Path, text: str) -> None:
    path = tmp_path / "log.txt"
    path.write_text(f"INFO one\n{text}\n  more\n", encoding="utf-8")
    (found,) = unexpected_errors_in_logs({"broker-1": path, "broker-2": tmp_path / "none"})
    assert found.startswith("broker-1 logged, in line 2 of")
    assert text in found and "  more" in found


def test_errors_and_warnings_that_faults_bring_are_expected(tmp_path: Path) -> None:
    path = tmp_path / "log.txt"
    path.write_text("WARNING fetch_failed\nERROR replica_failed partition=orders-0\n", encoding="utf-8")
    assert unexpected_errors_in_logs({"broker-1": path}) == []
