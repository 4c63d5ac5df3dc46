"""Writes the reference of the commands, the SDK, the tables and the test kit into the folders of docs/reference/.

There is a page for each entry of `api_pages.py`, and one for each command or group. The overview pages, such as
reference/sdk.md, list them between markers that name a section of `api_pages.SECTIONS`, or `commands`.

`make pages` runs it. A test checks that the pages are up to date.
"""

import enum
import functools
import importlib
import inspect
import re
import sys
import textwrap
import typing
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final
from unittest.mock import Mock

import typer
from klamm.cli.app import app
from klamm.client import KafkaError
from klamm.testing import pytest_plugin
from klamm.testing.explorer import pytest_mark

sys.path.append(str(Path(__file__).parent))  # the tests load this file by its path

from api_markdown import DOCS, describe, error_classes, example_in, link, table, with_page_links
from api_pages import API_PAGES, PACKAGES, SECTIONS, ApiPage, names_on

FOLDERS: Final = [DOCS / "reference" / name for name in ("commands", *PACKAGES)]
"""They hold nothing but generated pages. The overview of each is the page of the same name beside it."""
_LIST_OF_PAGES: Final = re.compile(r"(<!-- generated: ([\w ]+) -->\n).*?(<!-- end -->)", re.DOTALL)


@functools.cache
def pages() -> dict[Path, str]:
    """Returns the text that each generated page and each overview page should have."""
    paragraphs = {page.path: _api_page(page) for page in API_PAGES}
    paragraphs |= {f"commands/{context.info_name}": _command_page(context) for context in top_commands()}
    texts = {DOCS / "reference" / f"{path}.md": _page(parts) for path, parts in paragraphs.items()}
    for overview in (folder.with_suffix(".md") for folder in FOLDERS):
        texts[overview] = _LIST_OF_PAGES.sub(_list_of_pages, overview.read_text(encoding="utf-8"))
    return texts


def obsolete_pages() -> list[Path]:
    """Returns the pages of commands and classes that no longer exist."""
    return [path for folder in FOLDERS for path in folder.glob("*.md") if path not in pages()]


def _page(paragraphs: Iterable[str]) -> str:
    text = "\n\n".join(paragraph.strip("\n") for paragraph in paragraphs if paragraph)
    return f"<!-- generated: by docs/write_reference.py -->\n\n{text}\n\n<!-- end -->\n"


def _list_of_pages(part: re.Match[str]) -> str:
    if part[2] == "commands":
        rows = (_summary(command, f"commands/{command.info_name}.md") for command in top_commands())
        text = table("command | what it does", rows)
    else:
        text = "\n".join(f"* [{page.title}]({page.path}.md) – {page.summary}" for page in SECTIONS[part[2]])  # noqa: RUF001
    return f"{part[1]}\n{text}\n\n{part[3]}"


def _text(plain: str) -> str:
    """Returns markdown for a text that was written for a terminal.

    Options become code, so that no line breaks in them.
    """
    parts = re.split(r"(`[^`]+`|(?<![\w-])--[a-z][\w-]*)", " ".join(plain.split()))
    return "".join(
        f"`{part.strip('`')}`" if index % 2 else re.sub(r"([\\*_\[\]{}])", r"\\\1", part).replace("<", "&lt;")
        for index, part in enumerate(parts)
    )


# --- classes and functions ---------------------------------------------------------------------------------------


def _api_page(page: ApiPage) -> Iterator[str]:
    names = names_on(page)
    # A page that is named after its first class has that as its heading.
    is_named = [path.rpartition(".")[2] for path in names][:1] == [page.title]
    if not is_named:
        yield f"# {page.title}\n\n{page.summary}"
    if page.title.startswith("Admin: "):
        yield "These are methods of [`Admin`](admin.md) and [`AsyncAdmin`](async-admin.md), followed by their types."
    if page.module:
        yield f"```python\n{example_in(importlib.import_module(page.module).__doc__)}\n```"
    for position, path in enumerate(names):
        yield from describe(path, page, level=1 if is_named and position == 0 else 2)
        if path == "klamm.client.Admin":
            yield "## Methods by subject"
            yield "\n".join(_admin_methods(page))
    for part in page.parts:
        yield from PARTS[part]()


def _admin_methods(admin_page: ApiPage) -> Iterator[str]:
    for page in API_PAGES:
        if names := [path.rpartition(".")[2] for path in names_on(page) if ".Admin." in path]:
            links = ", ".join(link(f"Admin.{name}", admin_page, name) for name in names)
            yield f"* **[{page.title}](../{page.path}.md)**: {links}"


def _errors() -> Iterator[str]:
    def row(error: type[KafkaError]) -> tuple[str, str]:
        kind = "" if error.__base__ in (KafkaError, Exception) else f" A kind of `{error.__base__.__name__}`."
        return f"`{error.__name__}`", _text(error.__doc__ or "") + kind

    yield table("error | meaning", map(row, error_classes()))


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
    in_file = table("in pytest's configuration file | meaning", keys)
    return ["## Options", table("on the command line | meaning", options), in_file]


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
        command = context.command
        path = context.command_path
        yield f"{'#' * (len(path.split()) - 1)} {path}\n"
        for paragraph in inspect.cleandoc(command.help or "").split("\n\n"):
            is_verbatim = paragraph.startswith(("\b", "  "))
            yield f"```text\n{paragraph.lstrip(chr(8)).strip(chr(10))}\n```\n" if is_verbatim else _prose(paragraph)
        if context is top and (example := example_of_command(context)):
            yield f"Example:\n\n```shell\n{example}\n```"
        below = [
            _summary(subcommand, "#" + subcommand.command_path.replace(" ", "-"))
            for subcommand in contexts
            if subcommand.parent is context
        ]
        if not below:
            yield f"**Usage:** `{_usage(context)}`"
        yield table("argument or option | meaning", _parameters(context))
        yield table("command | what it does", below)


def _prose(paragraph: str) -> str:
    return with_page_links(_text(paragraph)) + "\n"


def _usage(context: Any) -> str:
    arguments = [
        _value_name(parameter) if parameter.required else f"[{_value_name(parameter)}]"
        for parameter in context.command.params
        if parameter.param_type_name == "argument" and not parameter.hidden
    ]
    return " ".join([context.command_path, "[OPTIONS]", *arguments])


def _value_name(parameter: Any) -> str:
    """Returns the placeholder for the value of an option or an argument."""
    kind = parameter.type_descriptor.annotation
    if typing.get_origin(kind) is list:
        [kind] = typing.get_args(kind)
    choices = [member.value for member in kind] if isinstance(kind, enum.EnumType) else typing.get_args(kind)
    name = parameter.metavar or "|".join(choices)
    if parameter.param_type_name == "option":
        return name or {int: "N", float: "NUMBER", Path: "PATH"}.get(kind, "TEXT")
    name = (name or parameter.name.upper()).removesuffix("...")
    name = name[1:-1].removesuffix("...") if name.startswith("[") else name
    return name + ("..." if parameter.nargs == -1 else "")


def _parameters(context: Any) -> Iterator[tuple[str, str]]:
    """Does not use the rows of `--help`, whose form changes with the version of typer."""
    for parameter in context.command.params:
        if parameter.hidden:
            continue
        if parameter.param_type_name == "argument":
            names = [_value_name(parameter)]
        else:
            names = [*sorted(parameter.opts, key=lambda name: name.startswith("--")), *parameter.secondary_opts]
            if not (parameter.is_flag or parameter.count):
                names[-1] += f" {_value_name(parameter)}"
        meaning = with_page_links(_text(parameter.help or ""))
        yield "<br>".join(f"`{name}`" for name in names), " ".join([meaning, *_conditions(parameter)])


def _conditions(parameter: Any) -> Iterator[str]:
    if parameter.required and parameter.param_type_name == "option":
        yield "Required."
    default = getattr(parameter.default, "value", parameter.default)  # of an enum
    if isinstance(parameter.show_default, str):
        yield f"Default: {_text(parameter.show_default)}."
    elif parameter.secondary_opts and isinstance(default, bool):
        yield f"Default: `{(parameter.opts if default else parameter.secondary_opts)[0]}`."
    elif (
        parameter.show_default
        and default != ""
        and type(default) is not bool
        and isinstance(default, str | int | float | Path)
    ):
        yield f"Default: `{default}`."
    lowest = parameter.min
    highest = parameter.max
    if lowest is not None:
        yield f"At least {lowest}." if highest is None else f"From {lowest} to {highest}."
    elif highest is not None:
        yield f"At most {highest}."
    if parameter.envvar and parameter.show_envvar:
        yield f"Environment variable: `{parameter.envvar}`."


def _summary(context: Any, address: str) -> tuple[str, str]:
    return f"[`{context.info_name}`]({address})", _text(context.command.get_short_help_str(limit=200))


PARTS: Final = {
    "errors": _errors,
    "fixtures": _fixtures,
    "marks": _marks,
    "pytest options": _pytest_options,
}


def main() -> None:
    """Writes all pages, and deletes the obsolete ones."""
    for path in obsolete_pages():
        path.unlink()
    for path, text in pages().items():
        path.parent.mkdir(exist_ok=True)
        path.write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()
