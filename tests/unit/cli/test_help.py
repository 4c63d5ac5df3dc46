"""`klamm --help` is fast because it imports no heavy modules, and a terminal of 80 columns shows all of it."""

import subprocess
import sys

import pytest
from harness.free_ports import free_range
from harness.klamm_command import run_klamm
from klamm.cli.app import COMMANDS, SECTIONS
from klamm.cli.commands import Commands, LazyCommand


def test_help_imports_nothing_heavy() -> None:
    program = (
        "import sys\n"
        "sys.argv = ['klamm', '--help']\n"
        "from klamm.cli.app import main\n"
        "try:\n    main()\nexcept SystemExit as end:\n    assert not end.code\n"
        "heavy = {'grpc', 'rich.table', 'psutil', 'asyncio', 'aiokafka', 'google.protobuf'} & set(sys.modules)\n"
        "print('heavy:', sorted(heavy))\n"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert done.stdout.rstrip().endswith("heavy: []")
    for command in ("up", "down", "status", "clean", "demo", "broker", "controller", "topics", "produce", "consume"):
        assert f"  {command} " in done.stdout


@pytest.mark.parametrize(
    ("arguments", "loaded"),
    [(["--help"], []), (["users", "list", "--help"], ["users"]), (["down", "-h"], ["folder", "up"])],
)
def test_only_the_called_group_is_loaded(arguments: list[str], loaded: list[str]) -> None:
    program = (
        "import sys\n"
        "from klamm.cli.app import main\n"
        "before = set(sys.modules)\n"
        "try:\n    main()\nexcept SystemExit as end:\n    assert not end.code\n"
        "new = (name.split('.') for name in set(sys.modules) - before if name.startswith('klamm.cli.'))\n"
        "print(sorted(parts[2] for parts in new if len(parts) == 3))\n"
    )
    done = subprocess.run([sys.executable, "-c", program, *arguments], capture_output=True, text=True, check=True)
    assert done.stdout.splitlines()[-1] == str(loaded)


def test_loading_all_groups_imports_no_grpc() -> None:
    """The help of a command, completion and the hint for a misspelt command load groups, and must stay quick."""
    program = (
        "import sys\n"
        "from klamm.cli.app import COMMANDS\n"
        "for command in COMMANDS:\n    command.load()\n"
        "print(sorted({'grpc', 'rich.table', 'asyncio'} & set(sys.modules)))\n"
    )
    assert subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout == "[]\n"


def test_a_client_command_imports_little_more_than_grpc() -> None:
    program = (
        "import sys\n"
        "from klamm.cli.app import main\n"
        "from klamm.cli.terminal.output import print_table\n"
        "print_table(['topic'], [['orders']])\n"
        "try:\n    main()\nexcept SystemExit as end:\n    assert end.code == 1\n"
        "print(sorted({'crc32c', 'grpc', 'klamm.broker', 'klamm.controller', 'rich'} & set(sys.modules)))\n"
    )
    arguments = ["topics", "list", "--bootstrap-servers", f"127.0.0.1:{free_range(1)}"]
    done = subprocess.run([sys.executable, "-c", program, *arguments], capture_output=True, text=True, check=True)
    assert done.stdout.splitlines()[-1] == "['grpc']"


@pytest.mark.parametrize("command", COMMANDS, ids=lambda command: command.name)
def test_the_summary_of_a_command_is_the_start_of_its_help(command: LazyCommand) -> None:
    assert command.load().get_short_help_str(200) == command.help


@pytest.mark.parametrize("group", [command.name for command in COMMANDS if isinstance(command.load(), Commands)])
def test_no_description_of_a_command_is_truncated(group: str) -> None:
    shown = run_klamm(group, "--help", environment={"COLUMNS": "80"}, is_known=True).stdout
    commands = shown.partition("Commands:\n")[2].partition("\n\n")[0].splitlines()
    assert commands and not [line for line in commands if line.endswith("..") or not line.endswith(".")]


def test_each_command_is_listed_under_its_heading_with_its_whole_summary() -> None:
    shown = run_klamm("--help", environment={"COLUMNS": "80"}, is_known=True).stdout
    for heading, commands in SECTIONS.items():
        lines = shown.partition(f"\n{heading}:\n")[2].partition("\n\n")[0].splitlines()
        assert [line.split(maxsplit=1) for line in lines] == [[command.name, command.help] for command in commands]
        assert all(line.endswith(".") for line in lines)
