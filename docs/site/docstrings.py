"""An extension of Griffe, which reads the source for mkdocstrings. It teaches it the habits of Klamm's code:

* `list_topics = _blocking(AsyncAdmin.list_topics)` and `seed = awaitable(Topic.seed)` are methods.
  So is `stop = close`.
* The fields of a class are one table, and the comment behind a field describes it.
* The arguments of a client have their defaults in `Annotated`.
* A class's name is a link if it is in backquotes, or follows `:raises`.
* The indented lines after `Example:` are Python.
* An async class only names the methods that its blocking twin describes.
"""

import re
import sys
import textwrap
from pathlib import Path
from typing import Any, Final

import griffe
from klamm.client import arguments

sys.path.append(str(Path(__file__).parent))  # Griffe loads this file by its path

from reference import EXAMPLE, blocking_twin, documented, error_classes, repeated_methods, with_page_links

_CONTAINER_EXAMPLE: Final = (
    "The guide to Testcontainers has [an example](../../testing/existing-suites.md#use-testcontainers)."
)
"""The example needs Docker, so it is tested with the other samples of that page."""
_WRAPPERS: Final = {"_blocking": set(), "awaitable": {"async"}}


class KlammDocstrings(griffe.Extension):
    """Prepares the classes and functions that the pages ask for."""

    def on_package(self, *, pkg: griffe.Module, **_: Any) -> None:
        """Prepares the documented objects, once Griffe has read all modules."""
        # Griffe would write the constructors of dataclasses only later, when their fields are gone.
        griffe.DataclassesExtension().on_package(pkg=pkg)
        objects = {path: _real(pkg[path.removeprefix("klamm.")]) for path in documented()}
        objects = {path: subject for path, subject in objects.items() if not subject.parent.is_class}
        self._links = {error.__name__: f"klamm.proto.errors.{error.__name__}" for error in error_classes()}
        self._links |= {subject.name: path for path, subject in reversed(objects.items())}
        classes = {subject: documented()[path] for path, subject in objects.items() if subject.is_class}
        for klass in classes:
            for owner in (klass, *klass.mro()):
                _unwrap_methods(owner, pkg)
        members = [_real(member) for klass in classes for member in klass.all_members.values()]
        for subject in {*objects.values(), *members}:
            if subject.docstring:
                subject.docstring.value = self._markdown(subject.docstring.value)
                self._link_errors(subject.docstring)
        _add_text(objects["klamm.testing.container.KlammContainer"], _CONTAINER_EXAMPLE)
        for path, subject in objects.items():
            if repeated_methods(path):
                _add_text(subject, _list_of_repeated_methods(path, subject))
        _add_constructors_and_fields(classes)

    def _markdown(self, docstring: str) -> str:
        text = EXAMPLE.sub(lambda code: f'```python title="Example"\n{textwrap.dedent(code[1])}\n```', docstring)
        return with_page_links(re.sub(r"`([A-Z]\w+)(\.\w+)?`", self._link, text)).lstrip("\n")

    def _link_errors(self, docstring: griffe.Docstring) -> None:
        for section in docstring.parsed:
            if section.kind is not griffe.DocstringSectionKind.raises:
                continue
            for error in section.value:
                if error.annotation in self._links:
                    module, _, name = self._links[error.annotation].rpartition(".")
                    error.annotation = griffe.ExprName(name, parent=module)

    def _link(self, name: re.Match[str]) -> str:
        if name[1] not in self._links:
            return name[0]
        # A field has no heading of its own, and so no link.
        return f'<autoref identifier="{self._links[name[1]]}{name[2] or ""}" optional>{name[0]}</autoref>'


def _add_text(subject: griffe.Object, markdown: str) -> None:
    subject.docstring.parsed.append(griffe.DocstringSectionText(markdown))


def _add_constructors_and_fields(classes: dict[griffe.Class, list[str]]) -> None:
    """Adds to each class's docstring that of its constructor, and a table of its fields.

    :param classes: each class, with the names of the members that its page leaves out
    """
    # All tables come first, because a class may inherit its fields from another one here.
    tables = {klass: _table_of_fields(klass, left_out) for klass, left_out in classes.items()}
    for klass, (table, fields) in tables.items():
        constructor = klass.members.get("__init__")
        if constructor and constructor.docstring:
            if "__init__" not in classes[klass]:
                klass.docstring.parsed.extend(constructor.docstring.parsed)
            constructor.docstring = None  # mkdocstrings would show it below the table
        if fields:
            klass.docstring.parsed.append(table)
        for field in fields:
            field.parent.members.pop(field.name, None)


def _list_of_repeated_methods(path: str, owner: griffe.Class) -> str:
    twin = str(blocking_twin(path))
    text = ""
    for is_async, words in ((True, "Await these methods, which otherwise work"), (False, "These methods work")):
        names = [name for name in repeated_methods(path) if _is_awaited(owner.all_members[name]) == is_async]
        if names:
            links = ", ".join(f"[`{name}`][{twin}.{name}]" for name in names)
            text += f"\n\n{words} as in [`{twin.rpartition('.')[2]}`][{twin}]: {links}."
    return text


def _real(member: Any) -> Any:
    return member.final_target if member.is_alias else member


def _unwrap_methods(owner: griffe.Class, package: griffe.Module) -> None:
    for member in list(owner.members.values()):
        value = getattr(member, "value", None)
        if isinstance(value, griffe.ExprCall) and str(value.function) in _WRAPPERS:
            method = _real(package[value.arguments[0].canonical_path.removeprefix("klamm.")])
            _add_twin(member, method, _WRAPPERS[str(value.function)], method.docstring.value)
        elif isinstance(value, griffe.ExprName) and "class-attribute" in member.labels and str(value) in owner.members:
            method = owner.members[str(value)]
            _add_twin(member, method, method.labels, f"Another name for `{owner.name}.{method.name}`.")


def _add_twin(member: griffe.Attribute, method: griffe.Function, labels: set[str], docstring: str) -> None:
    twin = griffe.Function(member.name, parameters=method.parameters, returns=method.returns, lineno=member.lineno)
    twin.labels = set(labels)
    twin.docstring = griffe.Docstring(docstring, parent=twin, parser="sphinx")
    member.parent.set_member(member.name, twin)


def _table_of_fields(owner: griffe.Class, left_out: list[str]) -> tuple[griffe.DocstringSection, list[Any]]:
    members = [_real(member) for member in {**owner.members, **owner.inherited_members}.values()]
    fields = [
        member
        for member in members
        if member.is_attribute
        and "property" not in member.labels
        and member.name[0] != "_"
        and member.name not in left_out
    ]
    if owner.module.path == arguments.__name__ and fields:
        declared = arguments._declared(getattr(arguments, owner.name))
        rows = [_row(field, value=repr(declared[field.name].default)) for field in fields]
        return griffe.DocstringSectionParameters(rows, title="Arguments:"), fields
    if any(str(base).endswith("Enum") for base in owner.bases):
        return griffe.DocstringSectionText("Members: " + ", ".join(f"`{field.name}`" for field in fields)), fields
    return griffe.DocstringSectionAttributes([_row(field) for field in fields], title="Attributes:"), fields


def _spelled_out(annotation: Any, module: griffe.Module) -> Any:
    """Replaces a type alias, such as `Compression`, with what it stands for."""
    if isinstance(annotation, griffe.ExprBinOp):
        left, right = (_spelled_out(side, module) for side in (annotation.left, annotation.right))
        return griffe.ExprBinOp(left, annotation.operator, right)
    if isinstance(annotation, griffe.ExprName) and annotation.canonical_path.startswith("klamm."):
        target = _real(module.modules_collection[annotation.canonical_path])
        if target.is_attribute and isinstance(target.value, griffe.ExprSubscript | griffe.ExprBinOp):
            return target.value
    return annotation


def _row(field: griffe.Attribute, value: str | None = None) -> Any:
    annotation = field.annotation
    if isinstance(annotation, griffe.ExprSubscript) and str(annotation.left) == "Annotated":
        annotation = annotation.slice.elements[0]
    if str(annotation) in ("None", "Final") and (constructor := field.parent.members.get("__init__")):
        given = {parameter.name: parameter.annotation for parameter in constructor.parameters}
        annotation = given.get(str(field.value), None if str(annotation) == "Final" else annotation)  # self.key = key
    if annotation is None and isinstance(field.value, griffe.ExprCall) and str(field.value.function)[0].isupper():
        annotation = field.value.function  # self.time = MovedTime(...)
    annotation = _spelled_out(annotation, field.module)
    comment = field.lines[-1].partition("  # ")[2] if field.lines else ""
    description = field.docstring.value if field.docstring else comment
    kind = griffe.DocstringAttribute if value is None else griffe.DocstringParameter
    return kind(field.name, description=description, annotation=annotation, value=value)


def _is_awaited(method: Any) -> bool:
    """Returns True if callers await the method.

    The reads of `AsyncConsumer` are plain methods that return a coroutine.
    """
    return "async" in method.labels or str(getattr(method, "returns", "")).startswith("Read[")
