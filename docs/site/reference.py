"""The generated pages of the reference: one for each entry of `api_pages.py`, and one for each command or group.

The overview pages in docs/reference/ list them with comments, which GitHub does not show:

    <!-- pages: producers -->    a section of `api_pages.SECTIONS`, or `commands`

A paragraph after `<!-- not on the site -->` is for readers on GitHub, who see none of this.
"""

import ast
import functools
import inspect
import pkgutil
import re
import sys
import textwrap
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple
from unittest.mock import Mock

import typer
from klamm.cli.app import app
from klamm.proto import errors
from klamm.testing import pytest_plugin
from klamm.testing.explorer import pytest_mark

sys.path.append(str(Path(__file__).parent))  # the tests load this file by its path

from api_pages import PACKAGES, SECTIONS, ApiPage

DOCS: Final = Path(__file__).resolve().parents[1]
API_PAGES: Final = [page for section in SECTIONS.values() for page in section]
EXAMPLE: Final = re.compile(r"^Example:\n\n((?:\n*    .+)+)", re.MULTILINE)
"""In a docstring: this line, and then indented code."""
_PAGES: Final = re.compile(r"^<!-- pages: ([\w ]+) -->$", re.MULTILINE)
_NOT_ON_THE_SITE: Final = re.compile(r"^<!-- not on the site -->\n(.+\n)+", re.MULTILINE)


class Page(NamedTuple):
    """A generated page."""

    title: str
    markdown: str


@functools.cache
def pages() -> dict[str, Page]:
    """Returns the generated pages by their paths in docs/, in the order of the navigation."""
    by_path = {page.path: Page(page.title, "\n".join(_api_page(page))) for page in API_PAGES}
    for context in top_commands():
        by_path[f"commands/{context.info_name}"] = Page(context.command_path, "\n".join(_command_page(context)))
    return {f"reference/{path}.md": page for path, page in by_path.items()}


def expand(markdown: str) -> str:
    """Returns an overview page with its lists of pages."""
    return _PAGES.sub(lambda marker: "\n".join(_list_of_pages(marker[1])), _NOT_ON_THE_SITE.sub("", markdown))


def _list_of_pages(section: str) -> list[str]:
    if section == "commands":
        return _table(
            "command | what it does",
            (_summary(command, f"commands/{command.info_name}.md") for command in top_commands()),
        )
    return ["", *(f"* [{page.title}]({page.path}.md) – {page.summary}" for page in SECTIONS[section]), ""]  # noqa: RUF001


# --- classes and functions ---------------------------------------------------------------------------------------


def names_on(page: ApiPage) -> dict[str, list[str]]:
    """Returns the path of each class, function or method on a page, with the members to leave out."""
    package = PACKAGES[page.path.partition("/")[0]]
    entries = (entry.replace("-", "").split() for entry in page.names.split(",") if entry)
    return {name if name.startswith("klamm.") else f"{package}.{name}": left_out for name, *left_out in entries}


@functools.cache
def documented() -> dict[str, list[str]]:
    """Returns `names_on` for all pages."""
    return {path: left_out for page in API_PAGES for path, left_out in names_on(page).items()}


def example_in(docstring: str | None) -> str | None:
    """Returns the code of a docstring's example."""
    match = EXAMPLE.search(inspect.cleandoc(docstring or ""))
    return match and textwrap.dedent(match[1])


def example_of_module(file: str) -> str | None:
    """Does not import the module, which may need an extra that the site is built without."""
    return example_in(ast.get_docstring(ast.parse((DOCS.parent / file).read_text(encoding="utf-8"))))


def blocking_twin(path: str) -> str | None:
    """Returns the path of `Producer` for that of `AsyncProducer`."""
    return path.replace(".Async", ".") if ".Async" in path and ".tracing." not in path else None


def repeated_methods(path: str) -> list[str]:
    """Returns the methods of an async class of which there is nothing to say that its blocking twin does not say."""
    if not (twin := blocking_twin(path)):
        return []
    own, other = pkgutil.resolve_name(path), pkgutil.resolve_name(twin)

    def is_repeated(name: str) -> bool:
        method, blocking = getattr(own, name), getattr(other, name, None)
        pointer = f", like `{other.__name__}.{name}`."
        return (
            inspect.isfunction(method)
            and inspect.isfunction(blocking)
            and (method.__doc__ == blocking.__doc__ or (method.__doc__ or "").endswith(pointer))
            and list(inspect.signature(method).parameters) == list(inspect.signature(blocking).parameters)
        )

    return [name for name in dir(own) if name[0] != "_" and name not in documented()[path] and is_repeated(name)]


def _api_page(page: ApiPage) -> Iterator[str]:
    names = names_on(page)
    # A page that is named after its first class has that as its heading.
    is_named = [path.rpartition(".")[2] for path in names][:1] == [page.title]
    if not is_named:
        yield f"# {page.title}\n\n{page.summary}\n"
    if page.title.startswith("Admin: "):
        yield "These are methods of [`Admin`](admin.md) and [`AsyncAdmin`](async-admin.md), followed by their types.\n"
    if page.module:
        yield f"```python\n{example_of_module(page.module)}\n```\n"
    for position, (path, left_out) in enumerate(names.items()):
        yield _directive(path, left_out, heading_level=1 if is_named and position == 0 else 2)
        if path == "klamm.client.Admin":
            yield from _admin_methods()
    for part in page.parts:
        yield from PARTS[part]()


def _admin_methods() -> Iterator[str]:
    yield "## Methods by subject\n"
    for page in API_PAGES:
        if methods := [f"[`{path.rpartition('.')[2]}`][{path}]" for path in names_on(page) if ".Admin." in path]:
            yield f"* **[{page.title}](../{page.path}.md)**: {', '.join(methods)}"


def error_classes() -> list[type[errors.KafkaError]]:
    """Returns the errors of the SDK, by name."""
    classes = {
        klass for _, klass in inspect.getmembers(errors, inspect.isclass) if issubclass(klass, errors.KafkaError)
    }
    return sorted(classes, key=lambda error: error.__name__)


def _directive(path: str, left_out: list[str], heading_level: int) -> str:
    module = path.rpartition(".")[0]
    elsewhere = [other.removeprefix(f"{path}.") for other in documented() if other.startswith(f"{path}.")]
    hidden = "|".join(["_.*", *left_out, *elsewhere, *repeated_methods(path)])
    options = {
        "heading_level": heading_level,
        "filters": ["!." if module.endswith(".tracing") else f"!^({hidden})$"],
        "merge_init_into_class": "__init__" not in left_out,
        # The heading says where to import it from, unless that is the package which the overview page names.
        "show_root_full_path": heading_level > 1 and module not in (*PACKAGES.values(), *documented()),
    }
    return f"\n::: {path}\n    options:\n" + "".join(f"      {name}: {value}\n" for name, value in options.items())


def _text(plain: str) -> str:
    """Returns markdown for a text that was written for a terminal.

    Options become code, so that no line breaks in them.
    """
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
    """Turns the "docs/testing/faults.md" of a docstring into a link, for a generated page."""
    return re.sub(r"\bdocs/([\w/-]+\.md)", lambda page: f"[{title_of(page[1])}](../../{page[1]})", text)


def title_of(page: str) -> str:
    """Returns the first heading of a page; for a missing one its name, and MkDocs then reports the link."""
    heading = (DOCS / page).exists() and re.search(r"^# (.+)", (DOCS / page).read_text(encoding="utf-8"), re.MULTILINE)
    return heading[1] if heading else page


# --- pytest ------------------------------------------------------------------------------------------------------


def _fixtures() -> Iterator[str]:
    yield "## Fixtures\n"
    for name, fixture in vars(pytest_plugin).items():
        if name.startswith("klamm"):
            yield f"### `{name}`\n\n{with_page_links(inspect.getdoc(fixture) or '')}\n"


def _marks() -> Iterator[str]:
    yield "## Marks\n"
    config = Mock(**{"getoption.return_value": "report", "getini.return_value": []})
    for plugin in (pytest_plugin, pytest_mark):
        plugin.pytest_configure(config)
    for call in config.addinivalue_line.call_args_list:
        signature, _, meaning = call.args[1].partition("): ")
        yield f"### `pytest.mark.{signature.partition('(')[0]}`\n\n```python\n@pytest.mark.{signature})\n```\n"
        yield with_page_links(meaning[0].upper() + meaning[1:]) + ".\n"


def _placeholder(option: dict[str, Any]) -> str:
    return "" if option.get("action") == "store_true" else f" {option.get('metavar', 'MODE')}"


def _pytest_options() -> list[str]:
    parser = Mock()
    for plugin in (pytest_plugin, pytest_mark):
        plugin.pytest_addoption(parser)
    options = [
        (f"`{call.args[0]}{_placeholder(call.kwargs)}`", _text(call.kwargs["help"]))
        for call in parser.getgroup().addoption.call_args_list
    ]
    keys = [(f"`{call.args[0]}`", _text(call.args[1])) for call in parser.addini.call_args_list]
    in_file = _table("in pytest's configuration file | meaning", keys)
    return ["## Options", *_table("on the command line | meaning", options), *in_file]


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


def top_commands() -> list[Any]:
    """Returns the contexts of the commands and groups that follow `klamm`, by name."""
    commands = (command for command in all_commands() if command.parent and not command.parent.parent)
    return sorted(commands, key=lambda context: context.info_name)


def example_of_command(context: Any) -> str:
    """Returns the commands at the end of `--help`."""
    return textwrap.dedent((context.command.epilog or "").partition("Example:\n")[2])


def _command_page(top: Any) -> Iterator[str]:
    contexts = list(all_commands(top))
    for context in contexts:
        command, path = context.command, context.command_path
        yield f"{'#' * (len(path.split()) - 1)} {path}\n"
        for paragraph in inspect.cleandoc(command.help or "").split("\n\n"):
            is_verbatim = paragraph.startswith(("\b", "  "))
            yield f"```text\n{paragraph.lstrip(chr(8)).strip(chr(10))}\n```\n" if is_verbatim else _prose(paragraph)
        if context is top and (example := example_of_command(context)):
            yield f'```shell title="Example"\n{example}\n```\n'
        below = [
            _summary(subcommand, "#" + subcommand.command_path.replace(" ", "-"))
            for subcommand in contexts
            if subcommand.parent is context
        ]
        if not below:
            yield f"**Usage:** `{' '.join([path, *command.collect_usage_pieces(context)])}`"
        yield from _table("argument or option | meaning", _parameters(context))
        yield from _table("command | what it does", below)


def _prose(paragraph: str) -> str:
    return with_page_links(_text(paragraph)) + "\n"


def _parameters(context: Any) -> Iterator[tuple[str, str]]:
    for parameter in context.command.params:
        if record := parameter.get_help_record(context):
            yield "<br>".join(f"`{name}`" for name in record[0].split(", ")), with_page_links(_text(record[1]))


def _summary(context: Any, link: str) -> tuple[str, str]:
    return f"[`{context.info_name}`]({link})", _text(context.command.get_short_help_str(limit=200))


PARTS: Final = {
    "errors": _errors,
    "fixtures": _fixtures,
    "marks": _marks,
    "pytest options": _pytest_options,
}
