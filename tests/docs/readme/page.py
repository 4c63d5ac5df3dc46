"""The commands and programs that the README shows."""

import re
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[3]
TEXT: Final = (ROOT / "README.md").read_text(encoding="utf-8")
CLONE: Final = "/path/to/klamm"

_BLOCK: Final = re.compile(r"^```(\w*)\n(.*?)^```$", re.DOTALL | re.MULTILINE)
_COMMAND: Final = re.compile(r"(\w+=\S+ )*(apt|docker|git|klamm|make|pip|pytest|python3?|source|uv) \S")


def commands(text: str = TEXT) -> set[str]:
    """Every line of a shell block, without its comment, and every command that a sentence quotes."""
    lines = [line for kind, block in _BLOCK.findall(text) if kind == "shell" for line in block.splitlines()]
    quoted = [" ".join(span.split()) for span in re.findall(r"`([^`]+)`", _BLOCK.sub("", text))]
    return {line.partition(" #")[0].strip() for line in lines if line.strip()} | set(filter(_COMMAND.match, quoted))


def program(opening: str) -> str:
    """The one Python program that begins with this text."""
    [found] = [block for kind, block in _BLOCK.findall(TEXT) if kind == "python" and block.startswith(opening)]
    return found


def output() -> str:
    """The one block of output."""
    [found] = [block for kind, block in _BLOCK.findall(TEXT) if kind == "text"]
    return found
