"""The sections of a page of the documentation."""

import re
from pathlib import Path

_CODE = re.compile(r"^ *```.*?^ *```$", re.DOTALL | re.MULTILINE)
_HEADING = re.compile(r"^(#+) (.+)$", re.MULTILINE)


def prose_of(page: Path) -> str:
    """Returns the text of a page without its blocks of code."""
    return _CODE.sub("", page.read_text(encoding="utf-8"))


def sections(page: Path) -> dict[str, str]:
    """Returns the prose of each section, by the name that GitHub gives to its heading. It includes the subsections."""
    prose = prose_of(page)
    headings = list(_HEADING.finditer(prose))
    texts = {}
    for index, heading in enumerate(headings):
        ends = (later.start() for later in headings[index + 1 :] if len(later[1]) <= len(heading[1]))
        anchor = re.sub(r"[^\w\- ]", "", heading[2].lower()).replace(" ", "-")
        texts[anchor] = prose[heading.end() : next(ends, len(prose))]
    return texts
