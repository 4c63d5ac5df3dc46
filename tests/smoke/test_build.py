"""The nodes that tests start run the build that is under test. With run_compiled.py, that is the compiled one."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from builds.check_install import check
from klamm.proto.build_info import BUILD, VERSION_LINE


def test_the_tests_the_command_and_all_nodes_run_the_expected_build() -> None:
    assert os.environ.get("EXPECTED_BUILD", BUILD) == BUILD
    check(BUILD)


@pytest.mark.job("compiled")
@pytest.mark.skipif("EXPECTED_BUILD" not in os.environ, reason="only run_compiled.py expects a build")
@pytest.mark.parametrize("program", ["klamm.broker", "klamm.controller", "klamm.deploy.node"])
def test_so_does_a_node_with_another_folder_and_no_variables(program: str, tmp_path: Path) -> None:
    printed = subprocess.check_output([sys.executable, "-m", program, "--version"], cwd=tmp_path, env={}, text=True)
    assert printed == f"{VERSION_LINE}\n"
