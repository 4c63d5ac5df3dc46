"""`klamm schemas register`, `check` and `diff`: the commands that take a schema from a file or a Python type."""

import sys
from collections.abc import Callable
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Annotated, Final

import typer

from ..base.escaping import printable
from ..schemas import subjects
from ..schemas.model_schema import has_open_objects
from ..schemas.registry_client import RegistryClient, expected_shape, path_of
from ..schemas.resolver import get_version
from ..schemas.sandbox import BlockingSandbox
from ..schemas.schema import LEVELS, Reference, Schema, SchemaType
from ..schemas.sources import SourceOptions, read_source
from ..schemas.subjects import Draft, Verdict
from ..schemas.text_diff import diff_lines, readable_text
from .arguments import parse_choice
from .chosen_registry import RegistryUrl, note_similar_subject, registry_errors, required_registry, subject_errors
from .terminal.output import Json, fail, parse_pairs, print_json, say

_READERS: Final = {"BACKWARD": "the new schema reads old records", "FORWARD": "the old schema reads new records"}

Subject = Annotated[str, typer.Argument(help="The subject, such as orders-value for the values of the topic orders.")]
Source = Annotated[str, typer.Argument(help="A .avsc, .proto or .json file, or a Python type as MODULE:CLASS.")]
Type = Annotated[str | None, typer.Option("--type", help="avro, protobuf or json. Default: by the file's name.")]
ProtoPaths = Annotated[
    list[Path] | None,
    typer.Option(
        "--proto-path",
        "-I",
        exists=True,
        file_okay=False,
        help="A folder with imported .proto files. Can be repeated. Default: the file's folder, and the current one.",
    ),
]
References = Annotated[
    list[str] | None,
    typer.Option(
        "--reference",
        metavar="NAME=SUBJECT:VERSION",
        help="A registered schema that this one uses by an Avro name, an import or a $ref. Can be repeated.",
    ),
]


def _draft(
    source: str,
    kind: str | None,
    folders: list[Path] | None,
    references: list[str] | None,
    is_open: Callable[[], bool] = lambda: False,
) -> Draft:
    listed = []
    for name, target in parse_pairs(references or [], "--reference"):
        subject, _, version = target.rpartition(":")
        if not subject or not (version.isascii() and version.isdigit()):
            raise typer.BadParameter(f"{target!r} must have the form SUBJECT:VERSION", param_hint="--reference")
        listed.append(Reference(name, subject, int(version)))
    schema_type = None if kind is None else SchemaType(parse_choice(kind, list(SchemaType), "--type"))
    options = SourceOptions(schema_type, folders or (), [reference.name for reference in listed], is_open)
    return Draft(read_source(source, options), tuple(listed))


@registry_errors()
def register(
    context: typer.Context,
    subject: Subject,
    source: Source,
    kind: Type = None,
    folders: ProtoPaths = None,
    references: References = None,
    normalize: Annotated[bool, typer.Option("--normalize", help="Ignore the order of keys and fields.")] = False,
    registry_url: RegistryUrl = None,
    as_json: Json = False,
) -> None:
    """Add a schema to a subject, unless it is there already.

    The .proto files that it imports are registered first, each with its path as the subject.
    """
    client = required_registry(context, registry_url)
    draft = _draft(source, kind, folders, references, partial(subjects.is_open, client, subject))
    done = subjects.register(client, subject, draft, normalize=normalize)
    if as_json:
        print_json(done[-1]._asdict() | {"imports": [registered._asdict() for registered in done[:-1]]})
        return
    for registered in done:
        what = f"version {registered.version} of {registered.subject}, with id {registered.id}"
        say(f"Registered {what}." if registered.is_new else f"It is already {what}.")
        for warning in registered.warnings:
            say(f"Warning: {warning}", sys.stderr)


@registry_errors()
def check(
    context: typer.Context,
    subject: Annotated[str, typer.Argument(help="The subject. With --offline, the file with the old schema.")],
    source: Source,
    strict: Annotated[bool, typer.Option("--strict", help="Also fail for a warning.")] = False,
    offline: Annotated[bool, typer.Option("--offline", help="Compare two files, without a registry.")] = False,
    compatibility: Annotated[
        str | None, typer.Option(metavar="LEVEL", help="With --offline: BACKWARD (default), FORWARD or FULL.")
    ] = None,
    lenient: Annotated[
        bool, typer.Option("--lenient", help="With --offline: let a JSON Schema get new optional properties.")
    ] = False,
    kind: Type = None,
    folders: ProtoPaths = None,
    references: References = None,
    registry_url: RegistryUrl = None,
    as_json: Json = False,
) -> None:
    """Check whether a schema would be accepted, and change nothing.

    The exit code is 1 if it would not.
    """
    if offline and (references or registry_url):
        raise typer.BadParameter("--offline cannot be used with --reference or --registry-url")
    if not offline and (compatibility or lenient):
        raise typer.BadParameter("--compatibility and --lenient require --offline; a subject has its own settings")
    with BlockingSandbox() as sandbox:
        if offline:
            level = parse_choice(compatibility or "BACKWARD", LEVELS, "--compatibility")
            old = _draft(subject, kind, folders, None).schema
            draft = _draft(source, kind, folders, references, lambda: has_open_objects(old.text))
            verdict = subjects.compare(sandbox, draft.schema, [old], level, lenient=lenient)
        else:
            client = required_registry(context, registry_url)
            draft = _draft(source, kind, folders, references, partial(subjects.is_open, client, subject))
            verdict = subjects.check(client, sandbox, subject, draft, strict=strict)
            if verdict.is_first:
                note_similar_subject(client, subject)
    is_accepted = verdict.is_accepted(strict=strict)
    if as_json:
        print_json({"is_accepted": is_accepted, **asdict(verdict)})
    else:
        _print_findings(verdict, "")
    if not is_accepted:
        reason = f"is not compatible with {subject}" if verdict.problems else "has warnings, which --strict refuses"
        fail(f"{source} {reason} ({verdict.level})")
    if not as_json:
        new = f"{subject} has no versions yet, and would accept {source}."
        say(new if verdict.is_first else f"{source} is compatible with {subject} ({verdict.level}).")


def _print_findings(verdict: Verdict, indent: str) -> None:
    for label, sentences in (("Incompatible", verdict.problems), ("Warning", verdict.warnings)):
        for sentence in sentences:
            say(f"{indent}{label}: {sentence}")


@registry_errors()
def diff(
    context: typer.Context,
    subject: Subject,
    first: Annotated[str | None, typer.Argument(metavar="[OLD]", help="A version, or a file or model.")] = None,
    second: Annotated[str | None, typer.Argument(metavar="[NEW]", help="The same.")] = None,
    kind: Type = None,
    folders: ProtoPaths = None,
    references: References = None,
    registry_url: RegistryUrl = None,
) -> None:
    """Show how two versions differ, and who can read what.

    Without OLD and NEW, these are the last two versions. A single version or file is compared with the latest version.
    """
    client = required_registry(context, registry_url)
    with BlockingSandbox() as sandbox, subject_errors(client, subject):

        def side(name: str) -> tuple[str, Schema, str]:
            if _is_version(name):
                version = get_version(client, subject, int(name) if name.isdigit() else name)
                return f"{subject}, version {version.version}", version.schema, version.schema.text
            draft = _draft(name, kind, folders, references, partial(subjects.is_open, client, subject))
            schema = subjects.complete_schema(client, subject, draft)
            return name, schema, sandbox.check(schema).stored  # as a registry would print it

        (old_name, old, old_text), (new_name, new, new_text) = map(side, _sides(client, subject, first, second))
        lines = diff_lines(readable_text(old.type, old_text), readable_text(new.type, new_text))
        shown = [
            f"--- {printable(old_name)}",
            f"+++ {printable(new_name)}",
            *(map(str, lines) if lines else ["The texts are the same."]),
            "",
        ]
        print("\n".join(shown))
        lenient = subjects.get_config(client, subject).get("compatibilityPolicy") == "LENIENT"
        for level, meaning in _READERS.items():
            verdict = subjects.compare(sandbox, new, [old], level, lenient=lenient, validate=False)
            say(f"{level} ({meaning}): {'no' if verdict.problems else 'yes'}")
            _print_findings(verdict, "  ")


def _is_version(name: str) -> bool:
    return name == "latest" or (name.isascii() and name.isdigit())


def _sides(client: RegistryClient, subject: str, first: str | None, second: str | None) -> list[str]:
    if first is not None:
        return [first, second] if second else [first, "latest"] if _is_version(first) else ["latest", first]
    with expected_shape():
        numbers = sorted(client.get(path_of("subjects", subject, "versions")))
    if len(numbers) < 2:
        fail(f"{subject} has only one version; name a file to compare it with")
    return [str(number) for number in numbers[-2:]]
