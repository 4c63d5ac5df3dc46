"""`klamm features downgrade` asks for a safe downgrade unless told otherwise."""

from __future__ import annotations

from contextlib import nullcontext
from typing import Any
from unittest.mock import Mock

import pytest
from klamm.client.structs import UpgradeType
from klamm.deploy.cli import features


@pytest.mark.parametrize(
    ("unsafe", "kind"), [(False, UpgradeType.SAFE_DOWNGRADE), (True, UpgradeType.UNSAFE_DOWNGRADE)]
)
def test_downgrade(unsafe: bool, kind: UpgradeType, monkeypatch: pytest.MonkeyPatch, capsys: Any) -> None:
    admin = Mock()
    monkeypatch.setattr(features, "connected_admin", lambda _: nullcontext(admin))
    features.downgrade(None, 24, unsafe, True)
    admin.update_features.assert_called_once_with(24, validate_only=True, upgrade_type=kind)
    assert capsys.readouterr().out == "metadata.version can be lowered to 24.\n"
