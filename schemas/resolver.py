"""Gets a schema and its references from a registry: by the id or GUID in a record, or by subject and version."""

import re
import threading
import time
from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, NamedTuple

from .registry_client import RegistryClient, RegistryError, RegistryUnavailableError, expected_shape, path_of
from .rules import rules_in, warn_reader
from .schema import Import, Reference, Schema, SchemaType
from .wire_format import SchemaId

REFERENCES_MAX: Final = 100
SCHEMA_CHARACTERS_MAX: Final = 16 << 20
"""The limit for one schema together with those that it refers to."""
CACHED_MAX: Final = 1_000
CACHED_CHARACTERS_MAX: Final = 64 << 20
RETRY_AFTER_S: Final = 30.0
LOOKUPS_MAX: Final = 100
"""In `LOOKUPS_S`. Records can name any id, and must not make their reader flood the registry."""
LOOKUPS_S: Final = 10.0

_SCHEMA_NOT_FOUND: Final = 40403
_CONTEXT: Final = re.compile(r":\.[^:]*:")

type _Key = tuple[SchemaId, str | None]


class StraySchemaError(RegistryError):
    """A record is at fault: it names a schema that does not exist, or another subject's that the user may not read."""


class Version(NamedTuple):
    """One version of a subject."""

    subject: str
    version: int
    id: int
    schema: Schema
    references: tuple[Reference, ...]


def context_of(subject: str) -> str:
    """Returns ":.shop:" for ":.shop:orders-value", and "" for a subject of the default context."""
    match = _CONTEXT.match(subject)
    return match[0] if match and match[0] != ":.:" else ""


def qualified(subject: str, context: str) -> str:
    """Adds the context to a subject that names none, because a reference inherits the context of its schema."""
    return subject if _CONTEXT.match(subject) else context + subject


def is_in_context_of(subject: str, document: Mapping[str, Any]) -> bool:
    """Returns False if the registry has answered a request for this subject from another context."""
    return context_of(document.get("subject") or subject) == context_of(subject)


def references_in(document: Mapping[str, Any]) -> tuple[Reference, ...]:
    """Reads the references of a response."""
    listed = document.get("references") or ()
    return tuple(
        Reference(str(reference["name"]), str(reference["subject"]), _number(reference["version"]))
        for reference in listed
    )


def get_version(client: RegistryClient, subject: str, version: int | str = "latest") -> Version:
    """Returns a version with the text as it is stored. By its number, a soft-deleted one is found too.

    :raises RegistryError: there is none, or the registry does not answer
    """
    with expected_shape():
        document = client.get(path_of("subjects", subject, "versions", version), deleted=isinstance(version, int))
        subject = str(document.get("subject") or subject)
        references = references_in(document)
        imports = get_imports(client, references, context_of(subject))
        schema = Schema(_type_of(document), _text_of(document), imports, rules_in(document))
        return Version(subject, _number(document["version"]), _number(document["id"]), schema, references)


def get_schema(client: RegistryClient, schema_id: SchemaId, subject: str | None) -> Schema:
    """Returns the schema with an id or a GUID, and for Protobuf its descriptor. Readers of records use a `Resolver`.

    :raises RegistryError: there is none (status 404), or the registry does not answer
    """
    path = path_of("schemas", "ids" if isinstance(schema_id, int) else "guids", schema_id)
    try:
        document = client.get(path, subject=subject)
    except RegistryError as error:
        if error.status != 404:
            raise
        # The code tells a registry's own answer from that of a proxy, or of a server at a wrong URL.
        raise RegistryError(f"the registry has no schema {schema_id}", 404, error.code) from None
    with expected_shape():
        references = references_in(document)
        context = _context_of_id(client, path, schema_id, subject) if references else ""
        imports = get_imports(client, references, context, serialized=True)
        text = _descriptor(client, path, document, subject=subject)
        return Schema(_type_of(document), text, imports, rules_in(document))


def get_imports(
    client: RegistryClient, references: Iterable[Reference], context: str = "", *, serialized: bool = False
) -> tuple[Import, ...]:
    """Returns the texts of direct and indirect references, each after those that it needs.

    :param serialized: get Protobuf schemas as descriptors, which need no compiler
    :raises RegistryError: one is missing, or they are too many or too long
    """
    texts: dict[str, str] = {}
    seen: set[str] = set()

    def add(reference: Reference, context: str) -> None:
        if reference.name in seen:
            return
        seen.add(reference.name)
        if len(seen) > REFERENCES_MAX:
            raise RegistryError(f"the schema has more than {REFERENCES_MAX} references")
        subject = qualified(reference.subject, context)
        path = path_of("subjects", subject, "versions", reference.version)
        document = client.get(path, deleted=True)
        for inner in references_in(document):
            add(inner, context_of(subject))
        texts[reference.name] = _descriptor(client, path, document, deleted=True) if serialized else _text_of(document)
        if sum(map(len, texts.values())) > SCHEMA_CHARACTERS_MAX:
            raise RegistryError("the references of the schema are too long")

    with expected_shape():
        for reference in references:
            add(reference, context)
    return tuple(Import(*pair) for pair in texts.items())


class Resolver:
    """Finds the schemas of records, and keeps them: an id always stands for the same one. Threads may share it.

    It logs a warning if a schema has rules for readers, because Klamm does not apply them.

    :param lookups_max: in `LOOKUPS_S`; None for no limit
    """

    def __init__(
        self, client: RegistryClient, lookups_max: int | None = LOOKUPS_MAX, now_s: Callable[[], float] = time.monotonic
    ) -> None:
        self._client = client
        self._lookups_max = lookups_max
        self._now_s = now_s
        self._lock = threading.Lock()
        self._schemas: OrderedDict[_Key, Schema] = OrderedDict()
        self._characters = 0
        self._failures: OrderedDict[_Key, tuple[float, RegistryError]] = OrderedDict()
        self._lookups_s: deque[float] = deque(maxlen=lookups_max or 1)

    def cached(self, schema_id: SchemaId, subject: str | None = None) -> Schema | None:
        """Returns the schema if it needs no request. An event loop calls this before it gives `schema` to a thread."""
        key = _key(schema_id, subject)
        with self._lock:
            if key in self._schemas:
                self._schemas.move_to_end(key)
            return self._schemas.get(key)

    def schema(self, schema_id: SchemaId, subject: str | None = None) -> Schema:
        """Blocks. Each context has its own ids, and `subject`, such as "orders-value", says which is meant.

        After a failure, the registry is not asked for the same id again for `RETRY_AFTER_S`.

        :raises StraySchemaError: there is none (status 404), or the user may read the subject but not this schema (403)
        :raises RegistryError: the user may not read the subject, or the registry does not answer
        """
        if (cached := self.cached(schema_id, subject)) is not None:
            return cached
        key = _key(schema_id, subject)
        self._admit(key)
        try:
            cached = _schema_of_record(self._client, schema_id, subject)
        except RegistryError as error:
            with self._lock:
                self._failures[key] = self._now_s(), error.with_traceback(None)
                if len(self._failures) > CACHED_MAX:
                    self._failures.popitem(last=False)
            raise
        self._keep(key, cached)
        warn_reader(subject or f"schema {schema_id}", cached.rules)
        return cached

    def _admit(self, key: _Key) -> None:
        now_s = self._now_s()
        with self._lock:
            if key in self._failures and self._failures[key][0] > now_s - RETRY_AFTER_S:
                error = self._failures[key][1]
                raise type(error)(str(error), error.status, error.code)
            if len(self._lookups_s) == self._lookups_max and self._lookups_s[0] > now_s - LOOKUPS_S:
                raise RegistryError("too many different schemas at once")
            self._lookups_s.append(now_s)

    def _keep(self, key: _Key, schema: Schema) -> None:
        with self._lock:
            if key not in self._schemas:
                self._schemas[key] = schema
                self._characters += _length(schema)
            while len(self._schemas) > CACHED_MAX or self._characters > CACHED_CHARACTERS_MAX:
                self._characters -= _length(self._schemas.popitem(last=False)[1])


def _schema_of_record(client: RegistryClient, schema_id: SchemaId, subject: str | None) -> Schema:
    """Gets a schema, and decides whom to blame for a refusal. Any producer can name any id, and must stop no reader."""
    try:
        return get_schema(client, *_key(schema_id, subject))
    except RegistryError as error:
        if error.status == 403 and subject is not None:
            _check_readable(client, subject)
        elif error.code != _SCHEMA_NOT_FOUND:
            raise
        raise StraySchemaError(str(error), error.status, error.code) from None


def _check_readable(client: RegistryClient, subject: str) -> None:
    """Raises the registry's refusal if the user could not read a record with the subject's latest schema either."""
    with expected_shape():
        if latest := client.find(path_of("subjects", subject, "versions", "latest")):
            get_schema(client, _number(latest["id"]), subject)


def _context_of_id(client: RegistryClient, path: str, schema_id: SchemaId, subject: str | None) -> str:
    """Returns the context in which the registry has found an id. The response with the schema need not say it."""
    if isinstance(schema_id, int):
        subjects = client.find(f"{path}/subjects", subject=subject, deleted=True)
        return context_of(subjects[0] if subjects else subject or "")
    places = client.find(f"{path}/ids")
    return context_of(f":{places[0]['context']}:") if places else ""


def _key(schema_id: SchemaId, subject: str | None) -> _Key:
    return schema_id, subject if isinstance(schema_id, int) else None


def _length(schema: Schema) -> int:
    texts = [schema.text, *(imported.text for imported in schema.imports), *map(repr, schema.rules)]
    return sum(map(len, texts))


def _descriptor(client: RegistryClient, path: str, document: Mapping[str, Any], **query: object) -> str:
    """Returns the text of a response, or for Protobuf its descriptor."""
    if _type_of(document) is SchemaType.PROTOBUF:
        try:
            document = client.get(path, **query, format="serialized")
        except RegistryUnavailableError as error:
            if error.status != 500:  # Karapace's response for a schema with references; the source does as well
                raise
    return _text_of(document)


def _type_of(document: Mapping[str, Any]) -> SchemaType:
    name = document.get("schemaType") or "AVRO"
    if name not in SchemaType.__members__:
        raise RegistryError(f"the schema has the unknown type {str(name)[:50]!r}")
    return SchemaType(name)


def _text_of(document: Mapping[str, Any]) -> str:
    text = document["schema"]
    if not isinstance(text, str):
        raise TypeError("a schema is a string")
    return text


def _number(value: object) -> int:
    if not isinstance(value, int):
        raise TypeError("ids and versions are numbers")
    return value
