"""Describes the classes and functions of `api_pages.py` in Markdown, from their source and their docstrings.

Each is found by its public name, so a page does not change when its code moves. Signatures are copied from the source,
so they are the same with every version of Python.
"""

import ast
import enum
import functools
import inspect
import pkgutil
import posixpath
import re
import sys
import textwrap
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

from api_pages import API_PAGES, PACKAGES, ApiPage, documented, names_on
from klamm.client import Admin, arguments, errors

DOCS: Final = Path(__file__).resolve().parent
_WIDTH: Final = 88
_EXAMPLE: Final = re.compile(r"^Example:\n\n((?:\n*    .+)+)", re.MULTILINE)
"""In a docstring: this line, and then indented code."""
_DOCSTRING_FIELD: Final = re.compile(r"^:(param|raises|returns?) ?([^:]*):(.*(?:\n +.+)*)\n?", re.MULTILINE)
_CODE_OR_NAME: Final = re.compile(r"^```.*?^```$|`([A-Z]\w+)(\.\w+)?`", re.DOTALL | re.MULTILINE)


class Field(NamedTuple):
    """An attribute of a class, or an argument of a client."""

    annotation: str
    default: str
    meaning: str


# --- text --------------------------------------------------------------------------------------------------------


def table(head: str, rows: Iterable[Iterable[str]]) -> str:
    """Returns a table, or nothing if it has no rows."""
    lines = ["| " + " | ".join(" ".join(cell.split()).replace("|", r"\|") for cell in row) + " |" for row in rows]
    return "\n".join([f"| {head} |", "| --- " * (head.count("|") + 1) + "|", *lines]) if lines else ""


def example_in(docstring: str | None) -> str | None:
    """Returns the code of a docstring's example."""
    match = _EXAMPLE.search(inspect.cleandoc(docstring or ""))
    return match and textwrap.dedent(match[1])


def with_page_links(text: str) -> str:
    """Turns the "docs/testing/faults.md" of a docstring into a link."""
    return re.sub(r"\bdocs/([\w/-]+\.md)", lambda page: f"[{_title_of(page[1])}](../../{page[1]})", text)


def _title_of(page: str) -> str:
    """Returns the first heading of a page. For a missing page it returns the name, and a test reports the link."""
    heading = (DOCS / page).exists() and re.search(r"^# (.+)", (DOCS / page).read_text(encoding="utf-8"), re.MULTILINE)
    return heading[1] if heading else page


def link(name: str, page: ApiPage, text: str | None = None) -> str:
    """Returns a link from a page to a name such as `Producer.send`, or only the name if it has no place."""
    text = f"`{text or name}`"
    target = _targets().get(name) or _targets().get(name.partition(".")[0])  # a field has no heading of its own
    if target is None:
        return text
    path, anchor = target
    file = "" if path == page.path else posixpath.relpath(f"{path}.md", posixpath.dirname(page.path))
    return f"[{text}]({file}{anchor})" if file or anchor else text


def _with_links(text: str, page: ApiPage) -> str:
    return with_page_links(_CODE_OR_NAME.sub(lambda name: link(name[0][1:-1], page) if name[1] else name[0], text))


@functools.cache
def _targets() -> dict[str, tuple[str, str]]:
    """Returns the page and the anchor of each name. If two classes have the same name, the first one counts."""
    targets: dict[str, tuple[str, str]] = {}
    for page in API_PAGES:
        for path in names_on(page):
            name = _short_name(path)
            targets.setdefault(name, (page.path, _anchor(_heading(path))))
            for member in _members(path):
                targets.setdefault(f"{name}.{member}", (page.path, _anchor(f"{name}.{member}")))
    return {error.__name__: ("sdk/errors", "") for error in error_classes()} | targets


def _anchor(heading: str) -> str:
    return "#" + heading.lower().replace(".", "")


def _short_name(path: str) -> str:
    owner, _, name = path.rpartition(".")
    return f"{_short_name(owner)}.{name}" if owner in documented() else name


def _heading(path: str) -> str:
    """Says where to import a name from, unless that is the package which the overview page names."""
    return _short_name(path) if path.rpartition(".")[0] in (*PACKAGES.values(), *documented()) else path


# --- what a page shows -------------------------------------------------------------------------------------------


def error_classes() -> list[type[errors.KafkaError]]:
    """Returns the errors of the SDK, by name."""
    classes = {
        klass for _, klass in inspect.getmembers(errors, inspect.isclass) if issubclass(klass, errors.KafkaError)
    }
    return sorted(classes, key=lambda error: error.__name__)


def methods(owner: Any) -> Iterator[tuple[str, Any]]:
    """Returns the public methods and properties that Klamm gives a class."""
    classes = reversed(owner.__mro__) if inspect.isclass(owner) else ()
    members = {name: member for klass in classes for name, member in vars(klass).items()}
    for name, member in sorted(members.items()):
        function = member.fget if isinstance(member, property) else getattr(member, "__func__", member)
        if name[0] != "_" and inspect.isfunction(function) and _is_ours(function):
            yield name, function


def _is_ours(subject: Any) -> bool:
    return subject.__module__.startswith("klamm.")


def _blocking_twin(path: str) -> str | None:
    """Returns the path of `Producer` for that of `AsyncProducer`."""
    return path.replace(".Async", ".") if ".Async" in path and ".tracing." not in path else None


@functools.cache
def repeated_methods(path: str) -> list[str]:
    """Returns the methods of an async class of which there is nothing to say that its blocking twin does not say."""
    if not (twin := _blocking_twin(path)):
        return []
    own = pkgutil.resolve_name(path)
    other = pkgutil.resolve_name(twin)

    def is_repeated(name: str) -> bool:
        method = getattr(own, name)
        blocking = getattr(other, name, None)
        pointer = f", like `{other.__name__}.{name}`."
        return (
            inspect.isfunction(method)
            and inspect.isfunction(blocking)
            and (method.__doc__ == blocking.__doc__ or (method.__doc__ or "").endswith(pointer))
            and _parameter_names(method) == _parameter_names(blocking)
        )

    return [name for name, _ in methods(own) if name not in documented()[path] and is_repeated(name)]


def _parameter_names(function: Any) -> list[str]:
    return [node.arg for node in ast.walk(_definition(function).args) if isinstance(node, ast.arg)]


@functools.cache
def _members(path: str) -> dict[str, Any]:
    """Returns the methods and properties that get a heading below a class."""
    owner = pkgutil.resolve_name(path)
    if not inspect.isclass(owner) or ".tracing." in path:
        return {}
    left_out = {*documented()[path], *repeated_methods(path)}
    return {
        name: method for name, method in methods(owner) if name not in left_out and f"{path}.{name}" not in documented()
    }


def describe(path: str, page: ApiPage, level: int) -> Iterator[str]:
    """Returns the paragraphs about a class or a function. The first one is a heading of this level."""
    subject = pkgutil.resolve_name(path)
    owner, _, name = path.rpartition(".")
    yield f"{'#' * level} `{_heading(path)}`"
    if not inspect.isclass(subject):
        yield from _function(pkgutil.resolve_name(owner), name, subject, page)
        return
    yield from _class(path, subject, page)
    for member, method in _members(path).items():
        yield f"{'#' * (level + 1)} `{name}.{member}`"
        yield from _function(subject, member, method, page)


def _class(path: str, klass: type, page: ApiPage) -> Iterator[str]:
    left_out = documented()[path]
    constructor = None if "__init__" in left_out or ".tracing." in path else _constructor(klass)
    fields = {name: field for name, field in _fields(klass).items() if name[0] != "_" and name not in left_out}
    if constructor:
        yield _signature(klass.__name__, _parameters(constructor))
    yield from _docstring(klass.__doc__, page)
    if constructor:
        yield from _docstring(constructor.__doc__, page)
    yield _table_of_fields(klass, fields, page)
    if twin := _blocking_twin(path):
        yield from _lists_of_repeated_methods(path, _short_name(twin), page)


def _table_of_fields(klass: type, fields: dict[str, Field], page: ApiPage) -> str:
    """Leaves out the columns that are empty."""
    defaults = [field.default for field in fields.values()]
    if klass.__module__ == arguments.__name__:
        declared = arguments._declared(klass)
        defaults = [_code(ast.Constant(declared[name].default)) for name in fields]
    is_enum = issubclass(klass, enum.Enum)
    code = {
        "member" if is_enum else "argument" if issubclass(klass, dict) else "attribute": list(fields),
        "type": [field.annotation for field in fields.values()],
        "default": [] if is_enum else defaults,
    }
    columns = {head: [cell and f"`{cell}`" for cell in cells] for head, cells in code.items()}
    columns["meaning"] = [_with_links(field.meaning, page) for field in fields.values()]
    columns = {head: cells for head, cells in columns.items() if any(cells)}
    return table(" | ".join(columns), zip(*columns.values(), strict=True))


def _lists_of_repeated_methods(path: str, twin: str, page: ApiPage) -> Iterator[str]:
    owner = pkgutil.resolve_name(path)
    for is_awaited, words in ((True, "Await these methods, which otherwise work"), (False, "These methods work")):
        names = [name for name in repeated_methods(path) if _is_awaited(getattr(owner, name)) == is_awaited]
        if names:
            links = ", ".join(link(f"{twin}.{name}", page, name) for name in names)
            yield f"{words} as in {link(twin, page)}: {links}."


def _function(owner: Any, name: str, function: Any, page: ApiPage) -> Iterator[str]:
    if function.__name__ != name and getattr(owner, function.__name__, None) is function:  # stop = close
        yield f"Another name for {link(f'{owner.__name__}.{function.__name__}', page)}."
        return
    returns = _definition(function).returns
    if isinstance(inspect.getattr_static(owner, name), property):
        yield f"A property of the type `{_code(returns)}`."
    else:
        prefix = "async " if _is_async(function) and owner is not Admin else ""  # its methods wrap async ones
        yield _signature(prefix + name, _parameters(function), f" -> {_code(returns)}")
    yield from _docstring(function.__doc__, page)


def _docstring(docstring: str | None, page: ApiPage) -> Iterator[str]:
    text = inspect.cleandoc(docstring or "")
    text = _EXAMPLE.sub(lambda code: f"Example:\n\n```python\n{textwrap.dedent(code[1])}\n```", text)
    fields = [(kind, name, _with_links(meaning, page)) for kind, name, meaning in _DOCSTRING_FIELD.findall(text)]
    yield _with_links(_DOCSTRING_FIELD.sub("", text).strip(), page)
    yield table("parameter | meaning", ((f"`{name}`", meaning) for kind, name, meaning in fields if kind == "param"))
    yield from (f"Returns: {' '.join(meaning.split())}" for kind, _, meaning in fields if kind.startswith("return"))
    yield table("raises | when", ((link(name, page), meaning) for kind, name, meaning in fields if kind == "raises"))


def _signature(name: str, parameters: list[str], returns: str = "") -> str:
    line = f"{name}({', '.join(parameters)}){returns}"
    if len(line) > _WIDTH:
        line = f"{name}(\n{''.join(f'    {parameter},\n' for parameter in parameters)}){returns}"
    return f"```python\n{line}\n```"


def _is_async(function: Any) -> bool:
    return inspect.iscoroutinefunction(function) or (
        hasattr(function, "__wrapped__") and _is_async(function.__wrapped__)
    )


def _is_awaited(method: Any) -> bool:
    """The reads of `AsyncConsumer` are plain methods that return a coroutine."""
    return _is_async(method) or _code(_definition(method).returns).startswith("Read[")


# --- the source --------------------------------------------------------------------------------------------------


@functools.cache
def _source(module: str) -> tuple[ast.Module, list[str]]:
    text = inspect.getsource(sys.modules[module])
    return ast.parse(text), text.splitlines()


@functools.cache
def _definition(subject: Any) -> Any:
    """Returns the statement that defines a class or a function. Of several overloads, that is the implementation."""
    subject = inspect.unwrap(subject)
    node: Any = _source(subject.__module__)[0]
    for name in subject.__qualname__.split("."):
        node = [inner for inner in _statements(node) if getattr(inner, "name", None) == name][-1]
    return node


def _statements(node: Any) -> Iterator[ast.stmt]:
    for statement in (*node.body, *getattr(node, "orelse", ())):
        if isinstance(statement, ast.If):
            yield from _statements(statement)
        elif not any(_code(decorator).endswith(".setter") for decorator in getattr(statement, "decorator_list", ())):
            yield statement


def _code(node: ast.AST | None) -> str:
    return ast.unparse(node).replace("'", '"') if node else ""


def _default(node: ast.expr, module: str) -> str:
    """Shows the value of a constant, whose name tells a reader nothing."""
    if isinstance(node, ast.Call) and _code(node.func) == "field":  # of a dataclass
        keywords = {keyword.arg: _code(keyword.value) for keyword in node.keywords}
        return f"{keywords['default_factory']}()" if "default_factory" in keywords else keywords.get("default", "")
    value = getattr(sys.modules[module], node.id, node) if isinstance(node, ast.Name) else node
    return _code(ast.Constant(value) if type(value) in (int, float, str, bytes) else node)


def _parameters(function: Any) -> list[str]:
    given, module = _definition(function).args, inspect.unwrap(function).__module__

    def parameter(node: ast.arg, default: ast.expr | None = None) -> str:
        return _code(node) + (f" = {_default(default, module)}" if default else "")

    positional = [*given.posonlyargs, *given.args]
    defaults = [None] * (len(positional) - len(given.defaults)) + given.defaults
    parameters = [parameter(*pair) for pair in zip(positional, defaults, strict=True)]
    if given.posonlyargs:
        parameters.insert(len(given.posonlyargs), "/")
    if given.vararg or given.kwonlyargs:
        parameters.append(f"*{_code(given.vararg)}")
    parameters += [parameter(*pair) for pair in zip(given.kwonlyargs, given.kw_defaults, strict=True)]
    if given.kwarg:
        parameters.append(f"**{_code(given.kwarg)}")
    if positional and positional[0].arg in ("self", "cls"):
        del parameters[0]
    return parameters[1:] if parameters[:1] == ["/"] else parameters


def _bases(klass: Any) -> list[Any]:
    """Returns Klamm's classes that this one consists of, with itself last. A TypedDict has its bases in no MRO."""
    if issubclass(klass, dict):
        bases = (getattr(base, "__origin__", base) for base in klass.__orig_bases__)
        return [*(inner for base in bases if _is_ours(base) for inner in _bases(base)), klass]
    # Two errors of the test kit name their package as their module. They have only a docstring.
    return [base for base in reversed(klass.__mro__) if _is_ours(base) and base.__module__ != "klamm.testing"]


def _constructor(klass: type) -> Any:
    """Returns `__init__`, unless it is generated or comes from a library."""
    for base in reversed(_bases(klass)):
        if any(getattr(node, "name", None) == "__init__" for node in _statements(_definition(base))):
            return base.__init__
    return None


def _fields(klass: type) -> dict[str, Field]:
    """Returns what the class and its constructor assign. A comment behind a field or a string below it describes it."""
    fields: dict[str, Field] = {}
    for base in _bases(klass):
        body = _definition(base).body
        fields |= _assigned(body, base.__module__, {})
        for node in body:
            if isinstance(node, ast.FunctionDef) and node.name == "__init__":
                given = {inner.arg: inner.annotation for inner in ast.walk(node.args) if isinstance(inner, ast.arg)}
                own = _assigned(node.body, base.__module__, given, prefix="self.")
                fields |= {name: field for name, field in own.items() if name not in fields}
    method_names = dict(methods(klass))
    return {name: field for name, field in fields.items() if name not in method_names}


def _assigned(body: list[ast.stmt], module: str, given: dict[str, Any], prefix: str = "") -> dict[str, Field]:
    fields = {}
    for node, following in zip(body, [*body[1:], None], strict=True):
        if not isinstance(node, ast.Assign | ast.AnnAssign):
            continue
        target = _code(node.targets[0] if isinstance(node, ast.Assign) else node.target)
        if not (target.startswith(prefix) and target.removeprefix(prefix).isidentifier()):
            continue
        meaning = _source(module)[1][node.end_lineno - 1].partition("  # ")[2]
        if isinstance(following, ast.Expr) and isinstance(following.value, ast.Constant):
            meaning = following.value.value
        elif meaning.startswith(("noqa", "type:")):
            meaning = ""
        default = _default(node.value, module) if node.value and not prefix else ""
        fields[target.removeprefix(prefix)] = Field(_type_of(node, module, given), default, meaning)
    return fields


def _type_of(node: Any, module: str, given: dict[str, Any]) -> str:
    annotation = getattr(node, "annotation", None)
    if isinstance(annotation, ast.Subscript) and _code(annotation.value) in ("Annotated", "ClassVar", "Final"):
        annotation = annotation.slice.elts[0] if isinstance(annotation.slice, ast.Tuple) else annotation.slice
    if _code(annotation) in ("", "Final"):
        annotation = given.get(_code(node.value))  # self.key = key
        if isinstance(node.value, ast.Call) and _code(node.value.func)[0].isupper():
            annotation = node.value.func  # self.time = MovedTime(...)
        elif isinstance(node.value, ast.Constant) and isinstance(node.value.value, bool):
            return "bool"
    return _spelled_out(annotation, module)


def _spelled_out(annotation: ast.expr | None, module: str) -> str:
    """Replaces a type alias of the same module, such as `Compression`, with what it stands for."""
    if isinstance(annotation, ast.BinOp):
        return " | ".join(_spelled_out(side, module) for side in (annotation.left, annotation.right))
    for node in _source(module)[0].body if isinstance(annotation, ast.Name) else ():
        if isinstance(node, ast.Assign | ast.TypeAlias) and isinstance(node.value, ast.Subscript | ast.BinOp):
            name = node.name if isinstance(node, ast.TypeAlias) else node.targets[0]
            if _code(name) == annotation.id:
                return _code(node.value)
    return _code(annotation)
