"""`klamm features` shows the level of metadata.version, and asks for a safe downgrade by default."""

from unittest.mock import MagicMock

import pytest
from harness.fake_admin import connect_commands_to
from harness.klamm_command import klamm
from klamm.cli.terminal import output
from klamm.client.structs import UpgradeType


def test_describe(monkeypatch: pytest.MonkeyPatch) -> None:
    admin = MagicMock()
    admin.describe_cluster.return_value.configure_mock(metadata_version=40, metadata_version_max=41)
    connect_commands_to(admin, monkeypatch)
    row, _, advice = klamm("features", "describe").stdout.splitlines()[-3:]
    assert row.split() == ["metadata.version", "40", "41"]
    assert advice.endswith("klamm features upgrade")


@pytest.mark.parametrize(
    ("options", "answer", "is_sent"),
    [((), b"n\n", False), ((), b"y\n", True), (("--yes",), b"", True), (("--dry-run",), b"", True)],
)
def test_an_upgrade_asks_first(
    options: tuple[str, ...], answer: bytes, is_sent: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    admin = MagicMock()
    admin.describe_cluster.return_value.configure_mock(metadata_version=40, metadata_version_max=41)
    connect_commands_to(admin, monkeypatch)
    monkeypatch.setattr(output, "is_interactive", lambda: True)
    klamm("features", "upgrade", *options, stdin=answer)
    assert admin.update_features.called == is_sent


@pytest.mark.parametrize(
    ("unsafe", "kind"), [(False, UpgradeType.SAFE_DOWNGRADE), (True, UpgradeType.UNSAFE_DOWNGRADE)]
)
def test_downgrade(unsafe: bool, kind: UpgradeType, monkeypatch: pytest.MonkeyPatch) -> None:
    admin = MagicMock()
    connect_commands_to(admin, monkeypatch)
    done = klamm("features", "downgrade", "--metadata-version", "24", "--dry-run", *["--unsafe"] * unsafe)
    admin.update_features.assert_called_once_with(24, validate_only=True, upgrade_type=kind)
    assert done.stdout == "metadata.version can be lowered to 24.\n"


def test_an_upgrade_that_changes_nothing_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    """In a mixed cluster, a broker with the old version knows no higher level."""
    admin = MagicMock()
    admin.describe_cluster.return_value.configure_mock(metadata_version=40, metadata_version_max=40)
    connect_commands_to(admin, monkeypatch)
    assert klamm("features", "upgrade").stdout.startswith("Nothing was changed")
