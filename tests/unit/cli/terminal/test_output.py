"""Sentences on a terminal: advice fits the command line, and nothing that a user may copy is broken over two lines."""

import io

import pytest
from klamm.base.escaping import Lines
from klamm.cli.terminal.output import _with_advice, say
from klamm.client.network.cluster_client import _advice

ADDRESSES = "127.0.0.1:9192,127.0.0.1:9193"


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(
    ("text", "whole"),
    [
        (f"klamm: localhost:9092,localhost:9093 is for Kafka clients; using another port: {ADDRESSES}", ADDRESSES),
        (
            "broker-2 is still running. Once you have stopped it, run: klamm broker unregister 2",
            "klamm broker unregister 2",
        ),
        (f"{'word ' * 13}`klamm broker start 2` and more", "`klamm broker start 2`"),
        (Lines(f"first line\n{'word ' * 30}\nlast line"), "\nlast line"),
    ],
)
def test_lines_break_between_words_and_not_inside_commands(
    monkeypatch: pytest.MonkeyPatch, text: str, whole: str
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    terminal, file = Terminal(), io.StringIO()
    say(text, terminal)
    say(text, file)
    assert whole in terminal.getvalue()
    assert max(map(len, terminal.getvalue().splitlines())) <= 80
    assert terminal.getvalue().split() == text.split()
    assert file.getvalue() == f"{text}\n"


@pytest.mark.parametrize("servers", ["node-1:9192", None])
def test_without_tls_the_advice_is_a_profile(servers: str | None) -> None:
    said = _with_advice("Socket closed" + _advice("Socket closed", has_tls=False), servers)
    assert f"`klamm profile create NAME --bootstrap-servers {servers or 'HOST:PORT'} --ca-file" in said
    assert "security_protocol" not in said
