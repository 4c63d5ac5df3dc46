"""A file that cannot be reached does not count as missing, with any version of Python."""

from pathlib import Path

import pytest
from klamm.deploy.machine.quorum_formation import is_formed, mark_formed


def test_a_quorum_is_new_only_if_its_mark_is_certainly_missing(tmp_path: Path) -> None:
    assert not is_formed(tmp_path)
    mark_formed(tmp_path)
    assert is_formed(tmp_path)
    with pytest.raises(OSError, match="too long"):
        is_formed(tmp_path / ("x" * 300))
