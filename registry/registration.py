"""Decides about a schema in a request: finds it, tests it, or registers it. Pure."""

from dataclasses import replace
from itertools import dropwhile
from typing import Final, NamedTuple

from ..schemas.schema import WELL_FORMED, Forms, SchemaType, placeholder_text
from .compatibility import Verdict, judge
from .configuration import check_writable
from .decision import Answers, Check, Decision, Render
from .deletion import item_of, removing
from .errors import Code, RegistryError
from .lookups import LATEST, no_such_version, pin, resolve, version_of, versions_of
from .records import Change, Item
from .state import State
from .subjects import DEFAULT_CONTEXT, check_name, join, split
from .version import Content, Json, Version, merge_metadata, rule_texts

NUMBER_MAX: Final = 2**31 - 1
"""Clients keep ids and versions in 32 bits."""
_VERSION: Final = "confluent:version"
"""The property of the metadata that makes a new schema of an old text, so that a rollback gets an id of its own."""
_HIDDEN: Final = "The differences are not shown, because you may not read all that the subject's versions refer to."


class Submission(NamedTuple):
    """A schema as a client has sent it. Metadata and a rule set of None are inherited, and {} is none."""

    subject: str
    content: Content
    normalize: bool = False  # as the request says; a setting can ask for it too
    id: int | None = None
    version: int | None = None  # `LATEST`: the schema must be the latest version afterwards
    guid: str = ""
    force: bool = False  # an import may take an id that another schema had before its hard delete
    hides_differences: bool = False  # they could name the fields of a schema that the client may not read


def look_up(state: State, answers: Answers, submission: Submission, *, deleted: bool) -> Version:
    """Returns the subject's version with this schema.

    :raises RegistryError: the subject does not have the schema, or the schema is not valid
    """
    versions = versions_of(state, submission.subject, deleted=deleted)
    submission = _prepared(state, submission, deleted=True)
    if version := _find(state, answers, submission, versions):
        return version
    advice = "Register it first."
    if twin := _with_other_indexes(state, answers, submission, versions):
        advice = (
            f"Version {twin.version} has the same messages, but those after a map have other indexes there, so its "
            "readers would take one for another. Declare maps last, after the nested messages, and register that."
        )
    raise RegistryError(Code.SCHEMA_NOT_FOUND, f"Schema was not found under '{submission.subject}'. {advice}")


def try_out(state: State, answers: Answers, submission: Submission, number: int | None) -> Verdict:
    """Compares a schema with one version, or for None as `register` would.

    :raises RegistryError: the schema is not valid, or the version does not exist
    """
    subject = submission.subject
    only = None
    if number is not None and state.versions(subject):
        only = version_of(state, subject, number)
    elif number not in (None, LATEST):
        raise no_such_version(subject, number)
    submission = _prepared(state, submission, deleted=_is_unvalidated(state, subject))
    return _verdict(state, answers, submission, only)


def register(state: State, answers: Answers, submission: Submission, now_ms: int) -> Decision:
    """Adds a version, unless the subject has this schema already.

    :raises RegistryError: the schema is refused, for example as invalid or incompatible
    """
    subject = submission.subject
    check_name(subject)
    submission = _prepared(state, submission, deleted=True)
    if state.mode(subject) == "IMPORT" and submission.id is not None:
        return _import(state, answers, submission, submission.id, now_ms)
    submission = submission._replace(id=submission.id or None)  # some clients send 0 for none
    versions = state.versions(subject)[-1 if submission.version == LATEST else 0 :]
    existing = _find(
        state, answers, submission, [v for v in versions if submission.version in (None, LATEST, v.version)]
    )
    if existing and submission.id in (None, existing.id):
        return Decision(existing.to_brief_json())
    submission = _prepared(state, submission, deleted=_is_unvalidated(state, subject))
    _check_mode(state, submission)
    number = _next_version(state, subject)
    if submission.version not in (None, LATEST, number):
        raise RegistryError(Code.INVALID_SCHEMA, f"The next version of '{subject}' is {number}.")
    content = _to_store(state, answers, submission)
    verdict = _verdict(state, answers, submission)
    if verdict.errors:
        config = state.config(subject)
        level = config["compatibilityLevel"] + (", strict" if config.get("strict") else "")
        raise RegistryError(
            Code.INCOMPATIBLE,
            f"This schema is incompatible with the subject '{subject}' ({level}): " + " ".join(verdict.errors),
        )
    schema_id = _id_for(state, split(subject)[0], content)
    version = Version(subject, number, schema_id, content.guid(), content, False, now_ms)
    return _add(version, verdict.warnings, _superseded(state, version))


def contract_of(state: State, subject: str) -> Version | None:
    """Returns the version that a new one would replace as the latest, if it has rules.

    A new subject hides those with its name in the contexts that `Call.search` tries later.
    """
    context, name = split(subject)
    search_order = [DEFAULT_CONTEXT, *(other for other in state.contexts() if other != DEFAULT_CONTEXT)]
    for searched in dropwhile(lambda other: other != context, search_order):
        if versions := state.versions(join(searched, name)):
            return versions[-1] if _has_rules(versions[-1]) else None
    return None


def _has_rules(version: Version) -> bool:
    return bool(rule_texts(version.content.rule_set))


def _superseded(state: State, version: Version) -> tuple[Item, ...]:
    """Returns the soft-deleted versions that this one replaces: those with its schema that no reference needs."""
    same = (holder for holder in state.with_id(version.context, version.id) if holder.subject == version.subject)
    return tuple(item_of(holder) for holder in same if holder.deleted and not state.referrers(holder))


def _verdict(state: State, answers: Answers, submission: Submission, only: Version | None = None) -> Verdict:
    forms = _forms(state, answers, submission)
    config = state.config(submission.subject)
    if forms.is_invalid_if_new and not _is_unvalidated(state, submission.subject):
        advice = "To accept it anyway, set validateNewSchemas to false."
        raise RegistryError(Code.INVALID_SCHEMA, f"Invalid schema: {forms.hazard} {advice}")
    verdict = judge(state, answers, submission.subject, _to_store(state, answers, submission), only)
    if submission.hides_differences:
        verdict = Verdict([_HIDDEN] if verdict.errors else [], [_HIDDEN] if verdict.warnings else [])
    if forms.hazard:
        (verdict.errors if config.get("strict") else verdict.warnings).append(forms.hazard)
    return verdict


def _is_unvalidated(state: State, subject: str) -> bool:
    return not state.config(subject).get("validateNewSchemas", True)


def _check_mode(state: State, submission: Submission) -> None:
    subject = submission.subject
    check_writable(state, subject)
    if state.mode(subject) == "IMPORT":
        raise RegistryError(Code.NOT_PERMITTED, f"The subject '{subject}' is in IMPORT mode, so a schema needs an id.")
    if submission.id is not None:
        raise RegistryError(Code.NOT_PERMITTED, f"To choose an id, put the subject '{subject}' into IMPORT mode.")


def _import(state: State, answers: Answers, submission: Submission, schema_id: int, now_ms: int) -> Decision:
    subject = submission.subject
    content = submission.content
    context = split(subject)[0]
    schema = resolve(state, context, content)
    (forms,) = answers.to_all([Check(schema)])
    # Other registries hold schemas that Klamm cannot use. Their ids must still be served.
    stored = forms.stored if isinstance(forms, Forms) else answers.to(Render(schema, WELL_FORMED))
    # The text stays as it is, so that the GUID does. Only a Protobuf descriptor, which has no space, becomes source.
    if content.type == SchemaType.PROTOBUF and not any(mark in content.text for mark in " ;\n"):
        content = content._replace(text=stored)
    guid = submission.guid or content.guid()
    spellings = (content, content._replace(text=stored))
    if holders := state.with_id(context, schema_id):
        if holders[-1].content not in spellings:
            raise RegistryError(Code.NOT_PERMITTED, f"The id {schema_id} belongs to another schema.")
        content = holders[-1].content
        guid = holders[-1].guid
    elif not submission.force:
        _check_not_reused(state, context, schema_id, spellings)
    wanted = None if submission.version == LATEST else submission.version
    for holder in holders:
        if holder.subject == subject and not holder.deleted and wanted in (None, holder.version):
            return Decision(holder.to_brief_json())
    number = wanted or _next_version(state, subject)
    decision = _add(Version(subject, number, schema_id, guid, content, False, now_ms), [])
    if (taken := state.version(subject, number)) is None or taken.id == schema_id:
        return decision
    if not taken.deleted:
        raise RegistryError(Code.NOT_PERMITTED, f"Version {number} of '{subject}' exists, with the id {taken.id}.")
    return removing(state, [taken], decision)


def _check_not_reused(state: State, context: str, schema_id: int, spellings: tuple[Content, ...]) -> None:
    harmless = (*spellings, Content(SchemaType.AVRO, placeholder_text(schema_id)))
    if state.deleted_ids.get((context, schema_id)) not in (None, *(spelling.guid() for spelling in harmless)):
        raise RegistryError(
            Code.NOT_PERMITTED,
            f"The id {schema_id} belonged to another schema, which was deleted permanently. Old records and running "
            "clients may still use it. To take it anyway, add force=true (klamm schemas import --force).",
        )


def _prepared(state: State, submission: Submission, *, deleted: bool) -> Submission:
    context = split(submission.subject)[0]
    content = submission.content
    references = tuple(pin(state, context, reference, deleted=deleted) for reference in content.references)
    return submission._replace(content=content._replace(references=references))


def _is_normalized(state: State, submission: Submission) -> bool:
    return submission.normalize or bool(state.config(submission.subject).get("normalize"))


def _skips_entries(submission: Submission) -> bool:
    """Returns True if a Protobuf text writes out the entries of its maps, but its sender does not count them.

    That is Confluent's Java serializer with `normalize.schemas`. It does count them if only a setting of the registry
    normalizes, and confluent-kafka, which sends a descriptor, always does.
    """
    content = submission.content
    return submission.normalize and content.type == SchemaType.PROTOBUF and "map_entry" in content.text


def _forms(state: State, answers: Answers, submission: Submission) -> Forms:
    forms: Forms = answers.to(Check(resolve(state, split(submission.subject)[0], submission.content)))
    if forms.renumbered and _skips_entries(submission):
        return replace(forms, stored=forms.renumbered, normalized=forms.renumbered, renumbered="")
    return forms


def _to_store(state: State, answers: Answers, submission: Submission) -> Content:
    forms = _forms(state, answers, submission)
    content = submission.content
    versions = state.versions(submission.subject)
    latest = versions[-1].content if versions else Content("", "")
    metadata = _configured(state, submission.subject, latest.metadata if content.metadata is None else content.metadata)
    if submission.version or _split_version(metadata)[1]:
        metadata = merge_metadata(metadata, {"properties": {_VERSION: str(_next_version(state, submission.subject))}})
    rules = rule_texts(latest.rule_set if content.rule_set is None else content.rule_set)
    if rules and rules != rule_texts(latest.rule_set):
        problem = "A new 'ruleSet' can only be imported. It is refused and not dropped, as it may ask for encryption."
        raise RegistryError(Code.INVALID_SCHEMA, problem)
    content = content._replace(text=forms.stored, metadata=metadata, rule_set=latest.rule_set if rules else None)
    if _is_normalized(state, submission):
        return content._replace(text=forms.normalized, references=tuple(sorted(content.references)))
    return content


def _configured(state: State, subject: str, metadata: Json | None) -> Json | None:
    config = state.config(subject)
    return merge_metadata(config.get("defaultMetadata"), metadata, config.get("overrideMetadata"))


def _split_version(metadata: Json | None) -> tuple[Json | None, str | None]:
    """Returns the metadata without the property `_VERSION`, and that property."""
    properties = dict((metadata or {}).get("properties", {}))
    number = properties.pop(_VERSION, None)
    return merge_metadata((metadata or {}) | {"properties": properties}), number


def _find(state: State, answers: Answers, submission: Submission, versions: list[Version]) -> Version | None:
    """Returns the version that has the schema: a live one, with the very same metadata, the last one, in this order.

    A text that was served is found without parsing it. After a contract has ended, versions without rules come first,
    because writers would refuse the others.
    """
    live = [version for version in versions if not version.deleted]
    if any(map(_has_rules, live)) and not _has_rules(live[-1]) and submission.content.rule_set is None:
        without_rules = [version for version in live if not _has_rules(version)]
        if match := _find(state, answers, submission, without_rules):
            return match
    wanted = submission.content
    plain, number = _split_version(wanted.metadata)
    metadata = (plain, _configured(state, submission.subject, plain))
    candidates = [
        version
        for version in reversed(versions)
        if _has_same_type_and_references(version.content, wanted)
        and (wanted.metadata is None or _split_version(version.content.metadata)[0] in metadata)
        and (number is None or number == version.properties.get(_VERSION, str(version.version)))
        and (wanted.rule_set is None or rule_texts(version.content.rule_set) == rule_texts(wanted.rule_set))
    ]
    candidates.sort(key=lambda version: (version.deleted, version.content.metadata != wanted.metadata))
    same_text = next((version for version in candidates if version.content.text == wanted.text), None)
    if same_text and not _skips_entries(submission):
        return same_text
    forms = _forms(state, answers, submission)
    if same_text := next((version for version in candidates if version.content.text == forms.stored), None):
        return same_text
    # Imported texts are spelled as their registry did, and a Protobuf file comes as source or as a descriptor.
    is_loose = _is_normalized(state, submission) or wanted.type == SchemaType.PROTOBUF
    questions = [Check(resolve(state, version.context, version.content)) for version in candidates]
    for candidate, old in zip(candidates, answers.to_all(questions), strict=True):
        if isinstance(old, Forms) and (old.normalized == forms.normalized if is_loose else old.stored == forms.stored):
            return candidate
    return None


def _with_other_indexes(
    state: State, answers: Answers, submission: Submission, versions: list[Version]
) -> Version | None:
    """Returns the last version that differs from a Protobuf schema in nothing but the indexes after its maps."""
    wanted = submission.content
    if wanted.type != SchemaType.PROTOBUF:
        return None
    forms = _forms(state, answers, submission)
    candidates = [version for version in reversed(versions) if _has_same_type_and_references(version.content, wanted)]
    questions = [Check(resolve(state, version.context, version.content)) for version in candidates]
    for candidate, old in zip(candidates, answers.to_all(questions), strict=True):
        if not isinstance(old, Forms) or old.normalized == forms.normalized:
            continue
        if (old.renumbered or old.normalized) == (forms.renumbered or forms.normalized):
            return candidate
    return None


def _has_same_type_and_references(one: Content, other: Content) -> bool:
    return one.type == other.type and sorted(one.references) == sorted(other.references)


def _id_for(state: State, context: str, content: Content) -> int:
    same = {version.id for version in state.with_guid(content.guid()) if version.context == context}
    known = [schema_id for schema_id in same if state.with_id(context, schema_id)[-1].content == content]
    highest_id = max(state.highest_ids.get(context, 0), state.cluster_id_floor)
    return min(known, default=highest_id + 1)


def _next_version(state: State, subject: str) -> int:
    """Unlike ids, versions do not jump after a restore, because clients count through them."""
    return max(state.subjects.get(subject, ()), default=0) + 1


def _add(version: Version, warnings: list[str], removes: tuple[Item, ...] = ()) -> Decision:
    if max(version.id, version.version) > NUMBER_MAX:
        raise RegistryError(Code.NOT_PERMITTED, f"Ids and versions end at {NUMBER_MAX}. Use another context.")
    response = version.to_brief_json() | ({"warnings": warnings} if warnings else {})
    return Decision(response, Change(item_of(version), version.to_json(), removes))
