"""Text loses the characters that could control a terminal, and keeps those that languages need."""

import pytest
from klamm.base.escaping import printable


@pytest.mark.parametrize("text", ["5\N{NO-BREAK SPACE}€", "山田\N{IDEOGRAPHIC SPACE}太郎", "👩\N{ZWJ}💻", "a\N{ZWNJ}b"])
def test_ordinary_text_stays(text):
    assert printable(text) == text


def test_controls_and_changes_of_direction_are_escaped():
    assert printable("\x1b[2J\r\x9b\N{RIGHT-TO-LEFT OVERRIDE}") == r"\x1b[2J\r\x9b\u202e"
