"""`klamm --help` is fast because it imports no heavy modules, and a terminal of 80 columns shows all of it."""

from __future__ import annotations

import subprocess
import sys

import pytest
from harness.klamm_command import run_klamm
from klamm.deploy.cli.app import app


def test_help_imports_nothing_heavy() -> None:
    program = (
        "import sys\n"
        "sys.argv = ['klamm', '--help']\n"
        "from klamm.deploy.cli.app import main\n"
        "try:\n    main()\nexcept SystemExit as end:\n    assert not end.code\n"
        "heavy = {'grpc', 'rich.table', 'psutil', 'asyncio', 'aiokafka', 'google.protobuf'} & set(sys.modules)\n"
        "print('heavy:', sorted(heavy))\n"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert done.stdout.rstrip().endswith("heavy: []")
    for command in ("up", "down", "status", "clean", "demo", "broker", "controller", "topics", "produce", "consume"):
        assert f"  {command} " in done.stdout


@pytest.mark.slow
@pytest.mark.parametrize("group", ["", *(str(group.name) for group in app.registered_groups)])
def test_no_description_of_a_command_is_cut(group: str) -> None:
    shown = run_klamm(*filter(None, [group]), "--help", environment={"COLUMNS": "80"}).stdout
    commands = shown.partition("Commands:\n")[2].splitlines()
    assert commands and not [line for line in commands if line.endswith("..") or not line.endswith(".")]
