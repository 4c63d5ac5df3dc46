"""The generated reference (docs/write_reference.py) is current, and has every public name and every command."""

import inspect
import pkgutil
import re
import typing
from typing import Any

import klamm.client
import klamm.client.tracing
import klamm.tables
import klamm.testing
import pytest
from docs.reference_examples import REFERENCE, examples, methods
from harness.repository import ROOT
from klamm.cli.app import COMMANDS
from klamm.testing import pytest_plugin

DOCUMENTED: dict[str, list[str]] = REFERENCE["documented"]()
FOLDER = ROOT / "docs" / "reference"
PAGES = sorted(path.relative_to(FOLDER).as_posix() for path in FOLDER.glob("*/*.md"))


def page(name: str) -> str:
    return (FOLDER / f"{name}.md").read_text(encoding="utf-8")


def test_the_pages_are_what_is_generated() -> None:
    outdated = [
        path for path, text in REFERENCE["pages"]().items() if not path.exists() or path.read_text("utf-8") != text
    ]
    assert [str(path.relative_to(ROOT)) for path in (*outdated, *REFERENCE["obsolete_pages"]())] == [], (
        "run: make pages"
    )


def is_described(thing: Any) -> bool:
    # Dataclasses and named tuples without a docstring get their signature instead.
    text = thing.__doc__ or ""
    return bool(text) and not text.startswith(("See the module", f"{getattr(thing, '__name__', '')}(", ":raises"))


@pytest.mark.parametrize(
    "module", [klamm.client, klamm.client.tracing, klamm.tables, klamm.testing], ids=lambda module: module.__name__
)
def test_each_public_name_is_in_the_reference(module: Any) -> None:
    paths = [path for path in DOCUMENTED if path.rpartition(".")[0] == module.__name__]
    shown = [*map(pkgutil.resolve_name, paths), *REFERENCE["error_classes"]()]
    assert [name for name in module.__all__ if getattr(module, name) not in shown] == []


def test_the_sdk_needs_no_import_from_an_inner_module() -> None:
    paths = [
        path for each in REFERENCE["API_PAGES"] if each.path.startswith("sdk/") for path in REFERENCE["names_on"](each)
    ]
    assert {path.rpartition(".")[0] for path in paths} == {
        "klamm.client",
        "klamm.client.Admin",
        "klamm.client.Consumer",
        "klamm.client.tracing",
        "klamm.schemas",
    }
    errors = REFERENCE["error_classes"]()
    assert [getattr(klamm.client.errors, error.__name__) for error in errors] == errors


def test_each_method_of_admin_is_on_the_page_of_a_subject() -> None:
    names = [name for name, _ in methods(klamm.client.Admin) if f"klamm.client.Admin.{name}" not in DOCUMENTED]
    assert names == ["check_connection", "close"]


def test_each_page_has_an_example() -> None:
    assert [path for path in PAGES if not examples().get(f"reference/{path}")] == []


def test_the_examples_fit_on_a_page_and_in_a_terminal() -> None:
    for path, found in examples().items():
        width = 76 if "/commands/" in path else 88
        assert [line for example in found for line in example.splitlines() if len(line) > width] == []


def test_the_overview_pages_list_all_pages() -> None:
    assert [path for path in PAGES if f"]({path})" not in page(path.partition("/")[0])] == []


def test_an_async_class_describes_only_what_its_twin_does_not() -> None:
    repeated = REFERENCE["repeated_methods"]("klamm.client.AsyncConsumer")
    assert {"poll", "assign"} <= set(repeated) and not {"getone", "unsubscribe"} & set(repeated)


def test_what_admin_methods_take_and_return_is_public() -> None:
    signatures = " ".join(str(typing.get_type_hints(method)) for _, method in methods(klamm.client.AsyncAdmin))
    names = set(re.findall(r"\bklamm[\w.]*\.(\w+)", signatures))
    assert "TopicInfo" in names
    assert names - set(klamm.client.__all__) == set()


@pytest.mark.parametrize("path", DOCUMENTED)
def test_each_name_and_its_methods_have_a_docstring(path: str) -> None:
    if path.startswith("klamm.testing.container."):
        pytest.importorskip("testcontainers")
    thing = pkgutil.resolve_name(path)
    assert is_described(thing)
    shown = [(name, method) for name, method in methods(thing) if name not in DOCUMENTED[path]]
    assert [name for name, method in shown if not is_described(method)] == []


def test_each_error_is_explained() -> None:
    text = page("sdk/errors")
    assert [each for each in REFERENCE["error_classes"]() if not each.__doc__ or f"`{each.__name__}`" not in text] == []


def test_commands_have_the_settings_of_the_real_command_line() -> None:
    """A command remembers the help option of its first context, and the tests share their commands."""
    assert {tuple(context.help_option_names) for context in REFERENCE["all_commands"]()} == {("-h", "--help")}


def test_each_command_is_there_with_its_arguments_and_options() -> None:
    text = "\n".join(page(f"commands/{command.name}") for command in COMMANDS)
    sections = {section.split("\n")[0].strip("# "): section for section in text.split("\n#")}
    contexts = list(REFERENCE["all_commands"]())[1:]
    assert {f"klamm {command.name}" for command in COMMANDS} | {"klamm topics create"} <= set(sections)
    undescribed = [context.command_path for context in contexts if not context.command.help]
    for context in contexts:
        for option in context.command.params:
            if not option.hidden and option.param_type_name == "option":
                assert f"`{option.opts[0]}" in sections[context.command_path]
            if not option.hidden and not option.help:
                undescribed.append(f"{context.command_path} {option.opts[0]}")
    assert undescribed == []


def test_the_fixtures_marks_and_options_of_pytest_are_there(request: pytest.FixtureRequest) -> None:
    text, config = page("test-kit/pytest"), request.config
    fixtures = re.findall(r"^def (klamm\w*)\(", inspect.getsource(pytest_plugin), re.MULTILINE)
    marks = [line.partition("(")[0] for line in config.getini("markers") if line.startswith("klamm")]
    options = ["--" + name.replace("_", "-") for name in vars(config.option) if name.startswith("klamm")]
    keys = [name for name in config._parser._inidict if name.startswith("klamm")]
    assert all((fixtures, marks, options, keys))
    expected = [
        *(f"### `{name}`\n\n" for name in fixtures),
        *(f"@pytest.mark.{name}(" for name in marks),
        *(f"| `{name}` |" for name in keys),
    ]
    assert [each for each in expected if each not in text] == []
    assert [name for name in options if not re.search(rf"\| `{name}[ `]", text)] == []  # a flag takes no value
    assert [name for name in fixtures if f"### `{name}`\n\n\n" in text] == []
