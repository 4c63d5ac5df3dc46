"""Which files `klamm recover` takes from the folder of a local cluster."""

from pathlib import Path
from unittest.mock import MagicMock

import pytest
from harness.klamm_command import run_klamm


def test_the_file_of_a_schema_registry_is_not_that_of_a_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files = [tmp_path / name / "node.properties" for name in ("broker-1", "controller-1", "node-2", "registry-1")]
    for file in files:
        file.parent.mkdir()
        file.touch()
    run = MagicMock(return_value=0)
    monkeypatch.setattr("klamm.deploy.node.recover.run_recovery", run)
    assert run_klamm("recover", "--folder", str(tmp_path), is_known=True).returncode == 0
    assert run.call_args.args[0].config_files == files[:3]
