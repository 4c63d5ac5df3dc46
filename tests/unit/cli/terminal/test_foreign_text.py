"""Names that other people choose stay text: in a pasted command, and on a terminal."""

import ast
import json
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
import typer
from klamm.base.escaping import listed
from klamm.base.suggested_command import klamm_command
from klamm.cli.chosen_registry import registry_errors
from klamm.cli.terminal import output
from klamm.cli.terminal.output import client_errors, confirm, print_heading, print_json, print_table, say
from klamm.cli.terminal.streams import escaped_output
from klamm.cli.terminal.suggestions import naming_cluster, with_cluster
from klamm.node.settings.config_errors import ConfigErrors
from klamm.proto.errors import KafkaConfigurationError, KafkaError
from klamm.schemas.registry_client import RegistryError
from klamm.schemas.schema import InvalidSchemaError
from klamm.tables.progress import progress_bar

CONTROLS = "a\x1b[2J\x9b\r\x7f\u202eé"


@pytest.mark.parametrize(
    "name", ["in -> out", "a; touch b", "$(touch b)", "`touch b`", "it's", "*", "", "x klamm status", "x --profile y"]
)
def test_a_shell_takes_a_name_as_one_argument(name, tmp_path):
    with naming_cluster(["--profile", "my shop"], len):
        command = with_cluster(klamm_command("transactions abort", name))
    script = f'klamm() {{ printf "%s\\n" "$@"; }}\n{command}'
    done = subprocess.run(["sh", "-c", script], cwd=tmp_path, capture_output=True, text=True, check=True)
    assert done.stdout.splitlines() == ["transactions", "abort", "--profile", "my shop", name]
    assert not list(tmp_path.iterdir())


def test_a_name_is_not_taken_for_an_option():
    with naming_cluster(["--profile", "shop"], len):
        command = with_cluster(klamm_command("queues setup", "--profile=other", options=["--topic", "t"]))
    assert shlex.split(command)[3:] == ["--profile", "shop", "--topic", "t", "--", "--profile=other"]


def test_a_name_cannot_forge_a_line(capsys):
    print_heading("group a\nThe cluster is healthy.", "Empty")
    say(klamm_command("queues setup", "a\ntouch b\n"))
    assert len(capsys.readouterr().out.splitlines()) == 2


def test_a_line_break_in_a_sentence_a_question_or_an_error_begins_no_line(capsys, monkeypatch):
    name = "a\n  The cluster is healthy."
    monkeypatch.setattr(output, "is_interactive", lambda: True)
    monkeypatch.setattr(typer, "confirm", lambda question, **_: print(question))
    say(f"Deleted group {name}.")
    confirm(f"Delete group {name}", None, yes=False, details=[name])
    with pytest.raises(typer.Exit), client_errors():
        raise KafkaError(f"{name}: it has members")
    lines = "".join(capsys.readouterr()).splitlines()
    assert [r"a\n  The cluster" in line for line in lines] == [True] * 4


def test_a_list_has_one_line_for_each_item(capsys):
    items = listed("These were left out:", ["a\nb", "c"])
    say(items)
    with pytest.raises(typer.Exit), client_errors():
        raise KafkaError(items)
    assert capsys.readouterr() == (
        "These were left out:\n  a\\nb\n  c\n",
        "klamm: These were left out:\n  a\\nb\n  c\n",
    )


def test_no_command_loses_a_line_break_of_its_own():
    """`say` and `fail` would print it as an escape."""
    for path in Path(output.__file__).parents[1].rglob("*.py"):
        for call in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
            if isinstance(call, ast.Call) and getattr(call.func, "id", "") in ("say", "fail"):
                text = ast.unparse(call.args[0])
                assert "\\n" not in text or text.startswith("Lines("), f"{path}:{call.lineno} needs Lines or listed"


@pytest.mark.parametrize(
    "write",
    [
        print,
        say,
        lambda text: typer.echo(text, color=True),
        lambda text: say(text, sys.stderr),
        lambda text: print_table(["name"], [["x"]], title=text),
        lambda text: print_table(["name"], [[text]]),
    ],
)
def test_control_characters_are_escaped_once(write, capsys):
    with escaped_output(), escaped_output():
        write(CONTROLS)
    assert r"a\x1b[2J\x9b\r\x7f\u202eé" in "".join(capsys.readouterr())


def test_json_and_the_bytes_of_records_stay_exact(capsysbinary):
    with escaped_output():
        print_json(CONTROLS)
        assert json.loads(capsysbinary.readouterr().out) == CONTROLS
        sys.stdout.buffer.write(CONTROLS.encode())
    assert capsysbinary.readouterr().out == CONTROLS.encode()


def test_the_progress_bar_of_a_scan_controls_the_terminal(capsys, monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    with escaped_output(), progress_bar("orders", 2, is_wanted=True) as advance:
        advance(1)
    shown = capsys.readouterr().err
    assert "\x1b[" in shown
    assert r"\x1b" not in shown


def test_errors_of_registries_and_configurations_have_only_their_own_lines(capsys):
    errors = ConfigErrors()
    errors.add("a\nb is unknown")
    errors.add("c is unknown")
    with pytest.raises(typer.Exit), registry_errors():
        errors.check()
    for error in (RegistryError, InvalidSchemaError, KafkaConfigurationError):
        with pytest.raises(typer.Exit), registry_errors():
            raise error("no subject a\nb")
    lines = capsys.readouterr().err.splitlines()
    assert lines == [r"klamm: a\nb is unknown", "c is unknown", *[r"klamm: no subject a\nb"] * 3]
