"""The generated parts of the reference. A page asks for them with comments, which GitHub does not show:

    <!-- api: klamm.testing.Program -crash -->    a class or function by mkdocstrings, here without the member `crash`
    <!-- generated: commands -->                  one of `PARTS`

A paragraph after `<!-- not on the site -->` is for readers on GitHub, who see none of this.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final
from unittest.mock import Mock

import typer
from klamm.cli.app import app
from klamm.proto import errors
from klamm.testing import pytest_plugin
from klamm.testing.explorer import pytest_mark

DOCS: Final = Path(__file__).resolve().parents[1]
_API: Final = re.compile(r"^<!-- api: (\S+)((?: -\w+)*) -->$", re.MULTILINE)
_GENERATED: Final = re.compile(r"^<!-- generated: (commands|errors|fixtures|marks|pytest options) -->$", re.MULTILINE)
_NOT_ON_THE_SITE: Final = re.compile(r"^<!-- not on the site -->\n(.+\n)+", re.MULTILINE)
_PUBLIC_MODULES: Final = ("klamm.client", "klamm.tables", "klamm.testing")


def expand(markdown: str) -> str:
    """Returns a page with its generated parts."""
    markdown = _API.sub(lambda found: _directive(*found.groups()), _NOT_ON_THE_SITE.sub("", markdown))
    return _GENERATED.sub(lambda found: "\n".join(PARTS[found[1]]()), markdown)


def documented() -> dict[str, list[str]]:
    """Returns the path of each class and function that a page asks for, with the members to leave out."""
    pages = (page.read_text(encoding="utf-8") for page in sorted(DOCS.rglob("*.md")))
    return {path: re.findall(r"\w+", left_out) for page in pages for path, left_out in _API.findall(page)}


def error_classes() -> list[type[errors.KafkaError]]:
    """Returns the errors of the SDK, by name."""
    classes = {each for _, each in inspect.getmembers(errors, inspect.isclass) if issubclass(each, errors.KafkaError)}
    return sorted(classes, key=lambda error: error.__name__)


def _directive(path: str, left_out: str) -> str:
    names = re.findall(r"\w+", left_out)
    filters = ["!^_", *(f"!^{name}$" for name in names)]
    return (
        f"\n::: {path}\n    options:\n      filters: {filters}\n"
        f"      merge_init_into_class: {'__init__' not in names}\n"
        # The heading says where to import it from, unless that is the module which the page is about.
        f"      show_root_full_path: {path.rpartition('.')[0] not in _PUBLIC_MODULES}\n"
    )


def _text(plain: str) -> str:
    """Markdown for a text that was written for a terminal. Options become code, so that no line breaks in them."""
    parts = re.split(r"(`[^`]+`|(?<![\w-])--[a-z][\w-]*)", " ".join(plain.split()))
    return "".join(
        f"`{part.strip('`')}`" if index % 2 else re.sub(r"([\\*_\[\]|{}])", r"\\\1", part).replace("<", "&lt;")
        for index, part in enumerate(parts)
    )


def _table(head: str, rows: Iterable[Iterable[str]]) -> list[str]:
    lines = ["| " + " | ".join(row) + " |" for row in rows]
    return ["", f"| {head} |", "| --- " * (head.count("|") + 1) + "|", *lines, ""] if lines else []


def _errors() -> list[str]:
    def row(error: type[errors.KafkaError]) -> tuple[str, str]:
        name, base = error.__name__, error.__base__
        kind = "" if base in (errors.KafkaError, Exception) else f" A [`{base.__name__}`][{_path(base)}]."
        return f"[](){{#{_path(error)}}}`{name}`", _text(error.__doc__ or "") + kind

    return _table("error | meaning", map(row, error_classes()))


def _path(error: type) -> str:
    return f"{errors.__name__}.{error.__name__}"


def with_page_links(text: str) -> str:
    """Turns the "docs/testing/faults.md" of a docstring into a link."""
    return re.sub(r"\bdocs/([\w-]+\.md)", lambda page: f"[{title_of(page[1])}]({page[1]})", text)


def title_of(page: str) -> str:
    """Returns the first heading of a page; for a missing one its name, and MkDocs then reports the link."""
    heading = (DOCS / page).exists() and re.search(r"^# (.+)", (DOCS / page).read_text(encoding="utf-8"), re.MULTILINE)
    return heading[1] if heading else page


# --- pytest ------------------------------------------------------------------------------------------------------


def _fixtures() -> Iterator[str]:
    for name, fixture in vars(pytest_plugin).items():
        if name.startswith("klamm"):
            yield f"### `{name}`\n\n{with_page_links(inspect.getdoc(fixture) or '')}\n"


def _marks() -> Iterator[str]:
    config = Mock(**{"getoption.return_value": "report", "getini.return_value": []})
    for plugin in (pytest_plugin, pytest_mark):
        plugin.pytest_configure(config)
    for call in config.addinivalue_line.call_args_list:
        signature, _, meaning = call.args[1].partition("): ")
        yield f"### `pytest.mark.{signature.partition('(')[0]}`\n\n```python\n@pytest.mark.{signature})\n```\n"
        yield with_page_links(meaning[0].upper() + meaning[1:]) + ".\n"


def _pytest_options() -> list[str]:
    parser = Mock()
    for plugin in (pytest_plugin, pytest_mark):
        plugin.pytest_addoption(parser)
    options = [
        (f"`{call.args[0]} {call.kwargs.get('metavar', 'MODE')}`", _text(call.kwargs["help"]))
        for call in parser.getgroup().addoption.call_args_list
    ]
    keys = [(f"`{call.args[0]}`", _text(call.args[1])) for call in parser.addini.call_args_list]
    return _table("on the command line | meaning", options) + _table("in pytest's configuration file | meaning", keys)


# --- commands ----------------------------------------------------------------------------------------------------


def all_commands(context: Any = None) -> Iterator[Any]:
    """Returns a context for `klamm` and for each command below it, in the order of `--help`."""
    if context is None:
        root = typer.main.get_command(app)
        context = typer.Context(root, info_name="klamm", **root.context_settings)
    yield context
    group = context.command
    for name in list(getattr(group, "commands", ())):
        command = group.load(name) if hasattr(group, "load") else group.commands[name]
        if not command.hidden:
            yield from all_commands(typer.Context(command, parent=context, info_name=name))


def _commands() -> Iterator[str]:
    contexts = list(all_commands())
    for context in contexts:
        command, path = context.command, context.command_path
        yield f"{'#' * max(2, len(path.split()))} {path}\n"
        for paragraph in inspect.cleandoc(command.help or "").split("\n\n"):
            is_verbatim = paragraph.startswith(("\b", "  "))
            yield f"```text\n{paragraph.lstrip(chr(8)).strip(chr(10))}\n```\n" if is_verbatim else _prose(paragraph)
        yield f"```text\n{path} {' '.join(command.collect_usage_pieces(context))}\n```"
        yield from _table("argument or option | meaning", _parameters(context))
        yield from _table("command | what it does", (_summary(each) for each in contexts if each.parent is context))


def _prose(paragraph: str) -> str:
    return with_page_links(_text(paragraph)) + "\n"


def _parameters(context: Any) -> Iterator[tuple[str, str]]:
    for parameter in context.command.params:
        if record := parameter.get_help_record(context):
            yield "<br>".join(f"`{name}`" for name in record[0].split(", ")), with_page_links(_text(record[1]))


def _summary(context: Any) -> tuple[str, str]:
    link = f"[`{context.info_name}`](#{context.command_path.replace(' ', '-')})"
    return link, _text(context.command.get_short_help_str(limit=200))


PARTS: Final = {
    "commands": _commands,
    "errors": _errors,
    "fixtures": _fixtures,
    "marks": _marks,
    "pytest options": _pytest_options,
}
