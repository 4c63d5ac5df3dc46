"""Other spellings of commands and options mean the same as Klamm's own."""

from collections.abc import Iterator
from typing import Any

import pytest
import typer
from harness.klamm_command import run_klamm
from klamm.cli.app import app
from klamm.cli.commands import Commands

ROOT: Any = typer.main.get_command(app)


def parsed(line: str) -> tuple[str, dict[str, Any]]:
    """Returns the command that would run, and its arguments."""
    command, words = ROOT, line.split()
    context = typer.Context(ROOT, info_name="klamm", resilient_parsing=True, **ROOT.context_settings)
    while isinstance(command, Commands):
        name, command, words = command.resolve_command(context, words)
        context = command.make_context(name, list(words), context, resilient_parsing=True)
    return context.command_path, context.params


def commands(group: Any = ROOT, above: str = "") -> Iterator[tuple[str, Any]]:
    for name in list(group.commands):
        command = group.load(name)
        yield from commands(command, f"{above}{name} ") if isinstance(command, Commands) else [(above + name, command)]


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("topic ls", "topics list"),
        ("group describe billing", "groups describe billing"),
        ("acl ls", "acls list"),
        ("profiles ls", "profile list"),
        ("brokers ls", "broker list"),
        ("brokers -o json", "brokers --json"),
        ("topics list -ojson", "topics list --json"),
        ("topics list --output=json", "topics list --json"),
        ("topics list --format json", "topics list --json"),
        ("topics list --brokers=a:1,b:2", "topics list --bootstrap-servers a:1,b:2"),
        ("topic create a -c x=1 -c y=2", "topics create a --config x=1 --config y=2"),
        ("topic alter a -c x=1", "topics alter a --config x=1"),
        ("config alter -c x=1 --config y=2", "configs alter x=1 y=2"),
        ("consume a -o 5 -o json", "consume a --offset 5 --json"),
        ("consume a --output json", "consume a --json"),
        ("partitions reassign a --brokers 1,2", "partitions reassign a --broker-list 1,2"),
        ("partitions reassign a --brokers a:1", "partitions reassign a --bootstrap-servers a:1"),
        ("produce a --key --brokers", "produce a --key=--brokers"),
    ],
)
def test_two_spellings_mean_the_same(typed: str, meant: str) -> None:
    assert parsed(typed) == parsed(meant)


def test_other_meanings_of_these_words_are_kept() -> None:
    assert parsed("consume a --output json.csv")[1]["output"] is not None
    assert parsed("up --brokers 2")[1]["brokers"] == 2
    assert list(parsed("consume -- -o json")[1]["topics"]) == ["-o", "json"]
    assert list(parsed("topics delete ls topic")[1]["names"]) == ["ls", "topic"]


def test_every_command_with_json_output_or_servers_takes_the_other_spelling() -> None:
    for name, command in commands():
        options = {option for each in command.params for option in each.opts}
        if "--json" in options and name != "produce":  # there, it describes the input
            assert parsed(f"{name} -o json")[1]["as_json"], name
        if "--bootstrap-servers" in options:
            assert "a:1" in parsed(f"{name} --brokers a:1")[1].values(), name


def test_version_is_also_a_command() -> None:
    assert run_klamm("version", is_known=True).stdout == run_klamm("--version", is_known=True).stdout != ""


@pytest.mark.parametrize("words", [(), ("topics",)])
def test_help_is_also_a_command(words: tuple[str, ...]) -> None:
    assert run_klamm("help", *words, is_known=True).stdout == run_klamm(*words, "--help", is_known=True).stdout != ""
