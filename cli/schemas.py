"""`klamm schemas ...`: the subjects of a schema registry. `schema_changes.py` has the commands that take a schema."""

import json
import sys
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from ..base.escaping import listed, printable
from ..base.text_files import decode_text, read_text
from ..base.wording import count_of
from ..proto.errors import KafkaConfigurationError
from ..schemas import subjects
from ..schemas.export import export_registry, parse_export
from ..schemas.importing import import_registry
from ..schemas.record_decoder import Misfit, verify_topic
from ..schemas.registry_client import RegistryClient, expected_shape, path_of
from ..schemas.rules import describe, rules_in
from ..schemas.sandbox import BlockingSandbox
from ..schemas.schema import LEVELS, SchemaType
from ..schemas.text_diff import readable_text
from . import schema_changes
from .arguments import Topic, parse_choice, reading_option
from .chosen_registry import RegistryUrl, note_similar_subject, registry_errors, required_registry, subject_errors
from .commands import command_group
from .schema_changes import Subject
from .terminal import output
from .terminal.output import BootstrapServers, Json, Yes, fail, print_json, print_table, reachable_servers, say

commands = command_group()

_MODES: Final = ("READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT")

Scope = Annotated[str | None, typer.Argument(help="A subject, or a context such as :.shop:. Default: the registry.")]
Unset = Annotated[bool, typer.Option("--unset", help="Remove what is set here, so that it is inherited again.")]


@commands.command("list")
@registry_errors()
def list_subjects(
    context: typer.Context,
    deleted: Annotated[bool, typer.Option("--deleted", help="Also list what is soft-deleted.")] = False,
    registry_url: RegistryUrl = None,
    as_json: Json = False,
) -> None:
    """List the subjects and their versions."""
    summaries = subjects.list_subjects(required_registry(context, registry_url), deleted=deleted)
    if as_json:
        print_json([summary._asdict() for summary in summaries])
    elif not summaries:
        say("There are no subjects.")
    else:
        rows = [
            (summary.subject, _numbers(summary.versions), _numbers(summary.deleted), *summary[3:])
            for summary in summaries
        ]
        print_table(*output.without_empty_columns(("subject", "versions", "deleted", "id", "type"), rows, ["deleted"]))


def _numbers(versions: list[int]) -> str | None:
    if len(versions) > 3 and versions[-1] - versions[0] == len(versions) - 1:
        return f"{versions[0]}-{versions[-1]}"
    return ",".join(map(str, versions)) or None


@commands.command("show")
@registry_errors()
def show(
    context: typer.Context,
    subject: Annotated[str | None, typer.Argument(help="The subject. With --id, it only selects the context.")] = None,
    version: Annotated[int | None, typer.Option(min=1, help="Default: the latest.")] = None,
    schema_id: Annotated[str | None, typer.Option("--id", help="The id or GUID that a record has.")] = None,
    registry_url: RegistryUrl = None,
    as_json: Json = False,
) -> None:
    """Print a schema. Its version, id, references and rules go to standard error."""
    if (schema_id is None and subject is None) or (schema_id is not None and version is not None):
        raise typer.BadParameter("name a subject, perhaps with --version, or use --id")
    client = required_registry(context, registry_url)
    if schema_id is None:
        path = path_of("subjects", subject, "versions", version or "latest")
        with subject_errors(client, subject):
            document = client.get(path, deleted=version is not None)
    else:
        document = client.get(path_of("schemas", "ids" if schema_id.isdigit() else "guids", schema_id), subject=subject)
    if as_json:
        print_json(document)
        return
    with expected_shape():
        kind = document.get("schemaType") or "AVRO"
        facts = [f"{name} {document[name]}" for name in ("subject", "version", "id", "guid") if document.get(name)]
        deleted = ["soft-deleted"] if document.get("deleted") else []
        say(", ".join([*facts, kind, *deleted]), sys.stderr)
        for reference in document.get("references") or ():
            say(
                f"{reference['name']} is version {reference['version']} of {reference['subject']}",
                sys.stderr,
            )
        for rule in rules_in(document):
            say(describe(rule), sys.stderr)
        text = readable_text(SchemaType[kind], document["schema"])
    if sys.stdout.isatty():
        print(text)
    else:  # the escapes that protect a terminal would change the schema, and so could the locale's encoding
        sys.stdout.buffer.write(f"{text}\n".encode(errors="backslashreplace"))


commands.command("register")(schema_changes.register)
commands.command("check")(schema_changes.check)
commands.command("diff")(schema_changes.diff)


@commands.command("verify")
@registry_errors()
def verify(
    context: typer.Context,
    topic: Topic,
    bootstrap_servers: BootstrapServers = None,
    registry_url: RegistryUrl = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print each finding as a line of JSON.")] = False,
) -> None:
    """Name the records that do not fit their schema.

    That includes records with an unknown schema id, or with none. The exit code is 1 if there is such a record.
    """
    from ..client.consumer import Consumer  # here, because it imports grpc

    client = required_registry(context, registry_url)
    bad = 0
    last = (-1, -1)

    def report(misfit: Misfit) -> None:
        nonlocal bad, last
        if misfit[:2] != last:
            bad += 1
        last = misfit[:2]
        print(json.dumps(misfit._asdict()) if as_json else misfit)

    servers = reachable_servers(bootstrap_servers)
    arguments: dict[str, Any] = {"isolation_level": "read_committed", "auto_offset_reset": "earliest"}
    with Consumer(bootstrap_servers=servers, client_id="klamm-cli", **arguments) as consumer, BlockingSandbox() as box:
        count = verify_topic(consumer, client, box, topic, report)
    if bad:
        fail(f"{bad} of {count_of(count, 'record')} in {topic} cannot be decoded")
    say(f"Checked {count_of(count, 'record')} in {topic}, and found no problem.", sys.stderr if as_json else None)


@commands.command("config")
@registry_errors()
def config(
    context: typer.Context,
    subject: Scope = None,
    compatibility: Annotated[str | None, typer.Option(metavar="LEVEL", help=", ".join(LEVELS) + ".")] = None,
    strict: Annotated[
        bool | None, typer.Option("--strict/--no-strict", help="Refuse changes that would only get a warning.")
    ] = None,
    lenient: Annotated[
        bool | None, typer.Option("--lenient/--no-lenient", help="Let a JSON Schema get new optional properties.")
    ] = None,
    normalize: Annotated[
        bool | None, typer.Option("--normalize/--no-normalize", help="Ignore the order of keys and fields.")
    ] = None,
    unset: Unset = False,
    registry_url: RegistryUrl = None,
    as_json: Json = False,
) -> None:
    """Show or change which new versions are accepted."""
    wanted = {
        "compatibility": compatibility and parse_choice(compatibility, LEVELS, "--compatibility"),
        "strict": strict,
        "compatibilityPolicy": None if lenient is None else "LENIENT" if lenient else "STRICT",
        "normalize": normalize,
    }
    client = required_registry(context, registry_url)
    _change(client, "config", subject, {name: value for name, value in wanted.items() if value is not None}, unset)
    settings = subjects.get_config(client, subject)
    _print_settings(settings, as_json)
    if strict and not settings.get("strict"):
        fail(f"{client.name} does not have the setting strict, which is Klamm's own")


@commands.command("mode")
@registry_errors()
def mode(
    context: typer.Context,
    subject: Scope = None,
    new_mode: Annotated[str | None, typer.Option("--set", metavar="MODE", help=", ".join(_MODES) + ".")] = None,
    force: Annotated[bool, typer.Option("--force", help="Switch to IMPORT even if there are schemas.")] = False,
    unset: Unset = False,
    registry_url: RegistryUrl = None,
    as_json: Json = False,
) -> None:
    """Show or change whether schemas can be registered."""
    body = {} if new_mode is None else {"mode": parse_choice(new_mode, _MODES, "--set")}
    client = required_registry(context, registry_url)
    _change(client, "mode", subject, body, unset, force=force)
    with expected_shape():
        _print_settings(client.get(subjects.setting_path("mode", subject), defaultToGlobal=True), as_json)


def _change(
    client: RegistryClient, kind: str, subject: str | None, body: dict[str, Any], unset: bool, **query: object
) -> None:
    if subject == "":  # such as a shell variable that is not set
        raise typer.BadParameter("the subject is empty; to mean the whole registry, leave it out")
    if unset and body:
        raise typer.BadParameter("--unset cannot be used together with a new value")
    if unset or body:
        client.request("DELETE" if unset else "PUT", subjects.setting_path(kind, subject), body or None, **query)
    note_similar_subject(client, subject)


def _print_settings(settings: dict[str, Any], as_json: bool) -> None:
    if as_json:
        print_json(settings)
        return
    for name, value in settings.items():
        print(f"{name}={value if isinstance(value, str) else json.dumps(value)}")


@commands.command("delete")
@registry_errors()
def delete(
    context: typer.Context,
    subject: Subject,
    version: Annotated[int | None, typer.Option(min=1, help="Only this version. Default: all.")] = None,
    permanent: Annotated[
        bool, typer.Option("--permanent", help="Also remove the ids, so that their records cannot be decoded any more.")
    ] = False,
    yes: Yes = False,
    registry_url: RegistryUrl = None,
) -> None:
    """Delete a subject, or one of its versions.

    Without --permanent this is a soft delete: the versions are hidden, but records can still be decoded.
    """
    client = required_registry(context, registry_url)
    what = f"subject {subject}" if version is None else f"version {version} of {subject}"
    if not yes and output.is_interactive():
        if permanent:
            say("Records with these schemas cannot be decoded afterwards, unless another subject has them.", sys.stderr)
        action = "Permanently delete" if permanent else "Soft-delete"
        typer.confirm(f"{action} {printable(what)} in {client.name}?", abort=True, err=True)
    with subject_errors(client, subject):
        count = count_of(len(subjects.delete(client, subject, version, permanent=permanent)), "version")
    action = "Permanently deleted" if permanent else "Soft-deleted"
    say(f"{action} {what}{f' ({count})' if version is None else ''} in {client.name}.")


@commands.command("export")
@registry_errors()
def export(context: typer.Context, registry_url: RegistryUrl = None) -> None:
    """Print all schemas, ids and settings as JSON."""
    client = required_registry(context, registry_url)
    exported = export_registry(client)
    sys.stdout.write(exported.to_json())
    counts = f"{count_of(len(exported.versions), 'version')} of {count_of(len(exported.subjects), 'subject')}"
    say(f"Exported {counts} from {client.name}.", sys.stderr)


@commands.command("import")
@registry_errors()
def import_(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(allow_dash=True, help="What `klamm schemas export` has printed, or -.")],
    force: Annotated[
        bool, typer.Option("--force", help="Also take ids of other, permanently deleted schemas.")
    ] = False,
    registry_url: RegistryUrl = None,
) -> None:
    """Add exported schemas to a registry, with their ids.

    Nothing is overwritten. If an import was interrupted, run it again.
    """
    text = _export_text(file)
    with reading_option("FILE"):
        exported = parse_export(text)
    client = required_registry(context, registry_url)
    done = import_registry(client, exported, force=force)
    say(f"Imported {count_of(len(done.added), 'version')} into {client.name}; it had {done.present} already.")
    for note in done.notes:
        say(note)
    if done.conflicts:
        fail(listed("these were not imported as they are:", done.conflicts))


def _export_text(file: Path) -> str:
    return (
        decode_text(sys.stdin.buffer.read(), "standard input", KafkaConfigurationError)
        if str(file) == "-"
        else read_text(file, KafkaConfigurationError)
    )
