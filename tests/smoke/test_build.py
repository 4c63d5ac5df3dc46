"""The command and the nodes run the same build. In the job `compiled`, that is the compiled one."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from builds.check_install import check
from klamm.base.build_info import VERSION_LINE
from klamm.compiled import has_libraries, library_folder


def test_the_command_and_all_nodes_run_what_is_built() -> None:
    check("compiled" if has_libraries(library_folder()) else "pure")


@pytest.mark.job("compiled")
@pytest.mark.skipif("EXPECTED_BUILD" not in os.environ, reason="only the job `compiled` expects a build")
@pytest.mark.parametrize("program", ["klamm.broker", "klamm.controller", "klamm.deploy.node"])
def test_so_does_a_node_with_another_folder_and_no_variables(program: str, tmp_path: Path) -> None:
    printed = subprocess.check_output([sys.executable, "-m", program, "--version"], cwd=tmp_path, env={}, text=True)
    assert printed == f"{VERSION_LINE}\n"
