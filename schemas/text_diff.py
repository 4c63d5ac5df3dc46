"""Schemas as readable text, and the lines in which two of them differ. Pure, and parses no more than JSON."""

from difflib import SequenceMatcher
from typing import Any, Final, Literal, NamedTuple, override

from ..base.exact_json import dump_json, parse_json
from .schema import SchemaType

_WIDTH: Final = 100
_DEPTH_MAX: Final = 40
_COMPARED_PAIRS_MAX: Final = 1_000_000
"""Matching lines takes quadratic time or more. Larger changes are shown as one block."""


class DiffLine(NamedTuple):
    """A line of a unified diff. "@" stands for unchanged lines that are left out."""

    sign: Literal[" ", "-", "+", "@"]
    text: str

    @override
    def __str__(self) -> str:
        return self.text if self.sign == "@" else f"{self.sign} {self.text}"


def readable_text(schema_type: SchemaType, text: str) -> str:
    """Lays out Avro and JSON Schema, which are stored in one line, with about one field in each line."""
    if schema_type is not SchemaType.PROTOBUF:
        try:
            return _laid_out(parse_json(text, unique_names=True), 0)
        except ValueError, RecursionError:
            pass  # a registry keeps what an earlier parser has accepted
    return text.rstrip("\n")


def diff_lines(old: str, new: str, context: int | None = 3) -> list[DiffLine]:
    """Compares two results of `readable_text`. Empty if they are equal.

    :param context: how many unchanged lines to keep around each change; None for all
    """
    if old == new:
        return []
    before = old.splitlines()
    after = new.splitlines()
    lines: list[DiffLine] = []
    # A field that is added at the end gives the one before it a comma, which is no change.
    for tag, start, end, new_start, new_end in _changes(*([x.rstrip(",") for x in side] for side in (before, after))):
        if tag != "equal":
            lines += [DiffLine("-", line) for line in before[start:end]]
            lines += [DiffLine("+", line) for line in after[new_start:new_end]]
            continue
        same = [DiffLine(" ", line) for line in after[new_start:new_end]]
        if context is not None:
            head = context if start or new_start else 0
            tail = context if end < len(before) or new_end < len(after) else 0
            if (hidden := len(same) - head - tail) > 1:
                same[head : head + hidden] = [DiffLine("@", f"... {hidden} unchanged lines")]
        lines += same
    return lines


def _changes(before: list[str], after: list[str]) -> list[tuple[str, int, int, int, int]]:
    shorter = min(len(before), len(after))
    head = next((at for at in range(shorter) if before[at] != after[at]), shorter)
    tail = next((at for at in range(shorter - head) if before[-1 - at] != after[-1 - at]), shorter - head)
    end = len(before) - tail
    new_end = len(after) - tail
    middle: list[tuple[str, int, int, int, int]] = [("replace", head, end, head, new_end)]
    if (end - head) * (new_end - head) <= _COMPARED_PAIRS_MAX:
        opcodes = SequenceMatcher(None, before[head:end], after[head:new_end]).get_opcodes()
        middle = [(tag, head + a, head + b, head + c, head + d) for tag, a, b, c, d in opcodes]
    return [("equal", 0, head, 0, head), *middle, ("equal", end, len(before), new_end, len(after))]


def _laid_out(value: Any, depth: int, key: str = "") -> str:
    flat = dump_json(value)
    is_short = len(flat) + len(key) + 2 * depth <= _WIDTH and depth > 0 and not _has_fields(key, flat)
    if is_short or not value or not isinstance(value, dict | list) or depth > _DEPTH_MAX:
        return key + flat
    if isinstance(value, dict):
        items = [_laid_out(member, depth + 1, f"{dump_json(name)}: ") for name, member in value.items()]
    else:
        items = [_laid_out(element, depth + 1) for element in value]
    indent = "  " * depth
    return f"{key}{flat[0]}\n" + ",\n".join(f"{indent}  {item}" for item in items) + f"\n{indent}{flat[-1]}"


def _has_fields(key: str, flat: str) -> bool:
    return any(name in key or name in flat for name in ('"fields": ', '"properties": '))
