"""Turns a page of the manual into HTML."""

import posixpath
import re
from collections.abc import Collection
from itertools import pairwise
from typing import NamedTuple
from urllib.parse import urlsplit

from markdown_it import MarkdownIt
from markdown_it.token import Token
from markupsafe import Markup


class Document(NamedTuple):
    """A page of the manual."""

    title: str
    html: Markup


def rendered(name: str, markdown: str, available: Collection[str]) -> Document:
    """Renders the page with a name such as "security/access". Links to pages that are not `available` become text."""
    parser = MarkdownIt().enable("table")
    tokens = parser.parse(markdown)
    for token, inline in pairwise(tokens):
        if token.type == "heading_open":  # the same anchors as on the manual's site
            token.attrSet("id", re.sub(r"[-\s]+", "-", re.sub(r"[^\w\s-]", "", inline.content).strip().lower()))
        token.attrs.pop("style", None)  # the console's security policy forbids it
        if inline.children:
            _fix_links(inline.children, name, available)
    return Document(tokens[1].content, Markup(parser.renderer.render(tokens, parser.options, {})))


def _fix_links(tokens: list[Token], name: str, available: Collection[str]) -> None:
    ends = [token for token in tokens if token.type in ("link_open", "link_close")]
    for opening, closing in zip(ends[::2], ends[1::2], strict=True):
        address = urlsplit(str(opening.attrs["href"]))
        if address.scheme or not address.path:
            continue
        path = address.path.removesuffix(".md")
        if posixpath.normpath(posixpath.join(posixpath.dirname(name), path)) in available:
            opening.attrSet("href", address._replace(path=path).geturl())
        else:
            opening.hidden = closing.hidden = True
