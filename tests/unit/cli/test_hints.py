"""The error for a command or an option of another tool names Klamm's equivalent."""

import pytest
from harness.klamm_command import run_klamm


def error_of(line: str) -> str:
    refused = run_klamm(*line.split(), is_known=True)
    assert refused.returncode == 2
    return refused.stderr


@pytest.mark.parametrize(
    ("typed", "hint"),
    [
        ("groups reset billing", "klamm groups reset-offsets"),
        ("group seek billing", "klamm groups reset-offsets"),
        ("queues reset-offsets workers", "klamm queues reset"),
        ("reset-offsets", "klamm groups reset-offsets"),
        ("topic consume orders", "klamm consume"),
        ("acl create", "klamm acls add"),
        ("user create ann", "klamm users set"),
        ("consume orders --since 1h", "--timestamp -1h"),
        ("consume orders --tail=5", "--offset -10"),
        ("produce orders -K:", "--key-separator :"),
        ("groups reset-offsets billing --since 1h", "--by-duration 1h"),
        ("groups reset-offsets billing --to start", "--to-earliest"),
        ("topics --list --command-config client.properties", "--profile NAME"),
    ],
)
def test_a_guess_gets_a_hint(typed: str, hint: str) -> None:
    assert f"`{hint}`" in error_of(typed)


@pytest.mark.parametrize(
    ("typed", "dangerous"),
    [("seek", "klamm reset"), ("topics reset", "klamm reset"), ("topics trim orders --since 1h", "--timestamp")],
)
def test_no_hint_leads_to_deleting_something_else(typed: str, dangerous: str) -> None:
    assert dangerous not in error_of(typed)


def test_a_typo_keeps_the_hint_of_typer() -> None:
    assert "--from-beginning" in error_of("consume orders --from-begining")
