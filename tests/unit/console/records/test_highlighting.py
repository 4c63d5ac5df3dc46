"""How records and schemas are prepared for the eye."""

import json

import pytest
from klamm.console.records.highlighting import colored_schema, excerpt, readable


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        (r'{"a": "M\u00FCller \ud83d\ude00 \u003c"}', '{"a": "Müller 😀 <"}'),
        (r'["\u0022 \u005c \u000a \u202e \ud83d \\u00fc"]', None),
        (r"C:\u00fc", None),
    ],
)
def test_escapes_become_characters_unless_that_would_mislead(text, shown):
    assert readable(text) == (shown or text)


@pytest.mark.parametrize(
    ("text", "wanted", "html"),
    [
        ("<a> A", "a", "&lt;<mark>a</mark>&gt; <mark>A</mark>"),
        ("Große Straße 7", "STRASSE", "Große <mark>Straße</mark> 7"),
        ("Mu\u0308ller, Müller", "müller", "<mark>Mu\u0308ller</mark>, <mark>Müller</mark>"),
        ("über uns", "u", "über <mark>u</mark>ns"),
        (json.dumps('a "b"'), '"b"', r"&#34;a <mark>\&#34;b\&#34;</mark>&#34;"),
        ("a.c abc", "a.c", "<mark>a.c</mark> abc"),
    ],
)
def test_matches_are_marked_as_the_search_finds_them(text, wanted, html):
    assert excerpt(text, wanted).html == html


def test_an_excerpt_has_the_first_match():
    late = excerpt("x" * 100 + "needle" + "y" * 100, "needle", 10, first_match_within=8)
    assert (late.html, late.has_start, late.has_end) == ("xx<mark>needle</mark>yy", False, False)
    escapes = json.dumps("😀" * 100)
    assert [excerpt(escapes, length=length).has_end for length in (101, 102)] == [False, True]


def test_protobuf_is_colored_and_escaped():
    assert colored_schema("message A { string message = 1; } // <b>") == (
        '<span class="keyword">message</span> A { string message = <span class="literal">1</span>; } '
        '<span class="comment">// &lt;b&gt;</span>'
    )
