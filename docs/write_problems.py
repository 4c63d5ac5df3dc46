"""Writes the table of all kinds of problems in reference/problems.md.

It takes their meanings from proto/problems.proto, and everything else from proto/problems.py.
`make docs` runs it. A test checks that the page is up to date.
"""

import os
import re
from pathlib import Path
from typing import Final

from klamm.proto.problems import EVENT_KINDS, URGENCIES, is_fault, kind_name
from klamm.proto.problems_pb2 import ProblemKind

DOCS: Final = Path(__file__).parent
PAGE: Final = DOCS / "reference" / "problems.md"
_CONTRACT: Final = DOCS.parent / "proto" / "problems.proto"
_PART: Final = re.compile(r"(<!-- generated: kinds -->\n).*?(<!-- end -->)", re.DOTALL)
_KIND_WITH_COMMENT: Final = re.compile(r"^ +([A-Z_]+) = \d+; +// (.+)$", re.MULTILINE)


def _link(section: str) -> str:
    """Returns the address of a section, relative to the page."""
    path, mark, anchor = section.partition("#")
    target = DOCS / path
    relative_path = "" if target == PAGE else os.path.relpath(target, PAGE.parent)
    return relative_path + mark + anchor


def _type(kind: ProblemKind.ValueType) -> str:
    if is_fault(kind):
        return "fault"
    lasts = kind not in EVENT_KINDS or kind == ProblemKind.SET_ASIDE  # that one is both
    return "notice" if lasts else "event"


def kinds() -> str:
    """Returns a row for each kind, in the order of the contract."""
    rows = ["| kind | type and severity | meaning | what to do |", "| --- | --- | --- | --- |"]
    for name, meaning in _KIND_WITH_COMMENT.findall(_CONTRACT.read_text(encoding="utf-8")):
        kind = ProblemKind.Value(name)
        urgency = URGENCIES[kind]
        linked_name = f"[`{kind_name(kind)}`]({_link(urgency.section)})"
        rows.append(f"| {linked_name} | {_type(kind)}, {urgency.severity.value} | {meaning} | {urgency.remedy} |")
    return "\n".join(rows) + "\n"


def page(text: str) -> str:
    """Returns the page with its table generated again."""
    return _PART.sub(lambda part: part[1] + kinds() + part[2], text)


if __name__ == "__main__":
    PAGE.write_text(page(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
