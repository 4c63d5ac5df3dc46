"""`klamm restore` fails if it knows that something is missing."""

from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from klamm.cli import archive
from klamm.cli.app import app
from klamm.operations.archive import restore
from klamm.operations.archive.restored import Restored
from typer.testing import CliRunner


@pytest.mark.parametrize(
    ("restored", "words", "exit_code"),
    [
        (Restored(), "Restored 0 records", 0),
        (Restored(hidden_topics=2), "lacks 2 topics that its user could not describe", 1),
        (Restored(hidden_groups=1), "lacks 1 group that its user could not describe", 1),
        (Restored(lack_oldest=["orders"]), "the oldest records of orders were not restored", 1),
    ],
)
def test_a_restore_says_what_it_lacks(
    restored: Restored, words: str, exit_code: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(restore, "restore", AsyncMock(return_value=restored))
    monkeypatch.setattr(archive, "_settings", lambda _: {})

    result = CliRunner().invoke(app, ["restore", str(tmp_path)])

    assert words in " ".join(result.output.split())
    assert result.exit_code == exit_code
