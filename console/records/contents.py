"""Turns records into what visitors may see, and typed text into records. Other modules use no unmasked bytes."""

import copy
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final
from urllib.parse import urlencode

from ...base.exact_json import dump_json, parse_json
from ...client import ConsumerRecord
from ...operations.searched_text import searched_text
from ...proto.dead_letter_headers import source_topics
from ...proto.identifiers import USUAL_BATCH_BYTES_MAX
from ...schemas.record_encoder import key_as_json, other_key_reading
from ...schemas.registry_client import RegistryError, RegistrySettings
from ...schemas.resolver import get_version
from ...schemas.rules import check_writable, reader_warning
from ...schemas.sandbox import Decoded, Job, Sandbox
from ...schemas.schema import SchemaType
from ...schemas.wire_format import Part, SchemaId, frame, subject_of, unframe
from ..registry_access import RegistryAccess, with_login
from .file_schemas import FileSchema
from .masks import HIDDEN, Mask, TopicMask, hide, mask_of, mask_of_record
from .settings import ConsoleSettings

_BEGINNING_BYTES: Final = 64 * 1024
"""How much of a large key or value is shown. Showing all of it would slow down every visitor."""


@dataclass(frozen=True, slots=True)
class Content:
    """A key or a value: text, the schema with which it was decoded, and why it could not be."""

    text: str
    schema: str = ""
    problem: str = ""
    link: str = ""
    """The page of the schema, if it has one."""
    warning: str = ""
    """Names the rules of the schema that were not applied."""
    branch_names: frozenset[str] = frozenset()
    """The keys in the text that name a branch of an Avro union."""
    schema_id: SchemaId | None = None
    """The schema that the record names, even if no registry is known."""
    is_masked: bool = False
    is_shortened: bool = False
    """The text has only the beginning."""

    @property
    def is_decoded(self) -> bool:
        return bool(self.schema) and not self.problem

    @property
    def lacks_decoding(self) -> bool:
        """True if it has a schema, but was not decoded."""
        return bool(self.schema or self.schema_id) and not self.is_decoded

    @property
    def data(self) -> Any:
        """JSON if it is an object or a list, else the text."""
        if self.text.lstrip()[:1] in ("{", "["):
            with suppress(ValueError):
                return parse_json(self.text)
        return self.text


@dataclass(frozen=True, slots=True)
class ShownRecord:
    """A record without what is hidden. None: it has no key, or no value (a tombstone)."""

    partition: int
    offset: int
    timestamp: int
    key: Content | None
    value: Content | None
    headers: tuple[tuple[str, str], ...]
    visible: ConsumerRecord
    """The exact bytes. A key, a value or a header that has a mask is replaced by its masked text."""

    @property
    def warnings(self) -> list[str]:
        """Those of the key and of the value."""
        return [content.warning for content in (self.key, self.value) if content is not None and content.warning]

    @property
    def searched(self) -> str:
        """The text that a search looks through. It has the bytes of binary data, and not their hexadecimal digits."""
        parts: list[str | bytes] = []
        for content, data in ((self.key, self.visible.key), (self.value, self.visible.value)):
            if content is not None:
                parts.append(content.text if content.is_decoded else data or b"")
        parts += [b"%b=%b" % (_bytes_of(name), data or b"") for name, data in self.visible.headers]
        return "\n".join(map(searched_text, parts))


class Contents:
    """What visitors with the same login see of records and schemas."""

    def __init__(self, settings: ConsoleSettings | None = None, of_cluster: RegistrySettings | None = None) -> None:
        """Sets up the decoding of records. A registry in `settings` comes before that of the cluster.

        :raises ValueError, OSError: the URL of the registry, or a file for TLS, cannot be used
        """
        self._settings = settings or ConsoleSettings()
        self._registry_settings = self._settings.registry or of_cluster
        self._for_decoding = None if self._registry_settings is None else RegistryAccess(self._registry_settings)
        self.registry = self._for_decoding
        """For the schema pages and for writing records; None if these visitors have none."""
        self.sandbox: Final = Sandbox()

    def for_user(self, user: str, password: str) -> Contents:
        """Returns a copy for a visitor who has logged in. It shares the sandbox, and needs no `close`.

        A registry that is not known to have the cluster's users gets no visitor's password, and is only asked for the
        schemas of records.
        """
        theirs = copy.copy(self)
        settings = self._registry_settings
        if settings is None or "@" in settings.url or not settings.has_cluster_users:
            theirs.registry = None
        else:
            theirs._use_registry(with_login(settings, user, password))
        return theirs

    def use_password(self, user: str, password: str) -> None:
        """Takes the new password of a user of the cluster, if the registry is asked as that user."""
        settings = self._registry_settings
        if settings is not None and settings.has_cluster_users and settings.user == user:
            self._use_registry(replace(settings, password=password))

    def _use_registry(self, settings: RegistrySettings) -> None:
        self._registry_settings = settings
        self.registry = self._for_decoding = RegistryAccess(settings)

    @property
    def decodes_by_id(self) -> bool:
        """True if a registry is asked for the schemas that records name."""
        return self._for_decoding is not None

    async def close(self) -> None:
        await self.sandbox.close()

    @property
    def masks(self) -> tuple[Mask, ...]:
        return self._settings.masks

    def hides_in(self, topic: str) -> bool:
        """Returns True if parts of the topic's records are hidden."""
        return mask_of(topic, self._settings.masks) != TopicMask()

    def encodes_in(self, topic: str) -> bool:
        """Returns True if `encode` looks for a schema."""
        schemas = self._settings.schemas_of(topic)
        return any(source is not None for source in (self.registry, schemas.key, schemas.value))

    async def show(self, topic: str, records: Sequence[ConsumerRecord]) -> list[ShownRecord]:
        """Decodes and masks records of one topic."""
        masks = (mask_of_record(topic, record.headers, self._settings.masks) for record in records)
        keys = await self._decode(topic, records, "key")
        values = await self._decode(topic, records, "value")
        return list(map(_shown_record, records, masks, keys, values, strict=True))

    async def encode(self, topic: str, part: Part, text: str, message: str = "") -> tuple[bytes, str]:
        """Returns the bytes for a typed key or value, and the name of the schema that has made them, if there is one.

        :raises ValueError: the text does not fit the schema, or the schema has a rule that writers must apply
        :raises RegistryError: it is not known whether there is a schema
        """
        schemas = self._settings.schemas_of(topic)
        if file := schemas.key if part == "key" else schemas.value:
            data = await self._encoded(Job(file.schema, text.encode(), file.message), part, file.name)
            return data.removeprefix(file.indexes), file.name
        try:
            latest = await self.registry.ask(get_version, subject_of(topic, part)) if self.registry else None
        except RegistryError as error:
            if error.status != 404:
                raise
            latest = None
        if latest is None:
            return text.encode(), ""
        check_writable(latest.subject, latest.schema.rules)
        name = f"version {latest.version} of {latest.subject}"
        return frame(latest.id, await self._encoded(Job(latest.schema, text.encode(), message), part, name)), name

    async def _encoded(self, job: Job, part: Part, name: str) -> bytes:
        readings = [job.content]
        if part == "key":
            key = key_as_json(job.content)
            readings = [key, other_key_reading(key)]
        results = await self.sandbox.encode([job._replace(content=reading) for reading in readings])
        for encoded in results:
            if not encoded.problem:
                return encoded.data
        raise ValueError(f"the {part} cannot be encoded with {name}: {results[0].problem}")

    def _file_of(self, topic: str, record: ConsumerRecord, part: Part) -> FileSchema | None:
        """Returns the schema of the topic. A dead letter is a copy, so it falls back on that of its source."""
        entries = map(self._settings.schemas_of, (topic, *source_topics(record.headers)))
        return next(filter(None, (entry.key if part == "key" else entry.value for entry in entries)), None)

    async def _decode(self, topic: str, records: Sequence[ConsumerRecord], part: Part) -> list[Content | None]:
        """Decodes with the topic's schema, or with the schemas that the records name."""
        prepared = [await self._prepare(topic, record, part, self._file_of(topic, record, part)) for record in records]
        jobs = [job for _, job in prepared if job is not None]
        try:
            results = iter(await self.sandbox.decode(jobs) if jobs else ())
        except OSError as error:
            results = iter([Decoded(problem=str(error))] * len(jobs))
        contents = []
        for content, job in prepared:
            if content is not None and job is not None:
                decoded = next(results)
                text = decoded.text or content.text
                content = replace(content, text=text, problem=decoded.problem, branch_names=decoded.branch_names)
            contents.append(content)
        return contents

    async def _prepare(
        self, topic: str, record: ConsumerRecord, part: Part, file: FileSchema | None
    ) -> tuple[Content | None, Job | None]:
        """Returns what is shown if it is not decoded, and how to decode it."""
        data = record.key if part == "key" else record.value
        if data is None:
            return None, None
        text = shown(data)
        framed = None if file else unframe(data, record.headers, part)
        content = Content(text, file.name if file else "", schema_id=framed.schema_id if framed else None)
        if len(data) > USUAL_BATCH_BYTES_MAX:
            return replace(
                content, problem=f"it has {len(data)} bytes; download it to see all", is_shortened=True
            ), None
        if file is not None:
            return content, Job(file.schema, file.indexes + data)
        if self._for_decoding is None or framed is None:
            return content, None
        subject = subject_of(topic, part)
        try:
            schema = await self._for_decoding.schema(framed.schema_id, subject)
        except RegistryError as error:
            return replace(content, problem=str(error)), None
        if schema.type is SchemaType.JSON:  # it is readable even if it does not fit
            text = shown(framed.data)
        link = f"/schemas/ids/{framed.schema_id}?{urlencode({'subject': subject})}" if self.registry else ""
        warning = reader_warning(subject, schema.rules)
        content = replace(content, text=text, schema=f"schema {framed.schema_id}", link=link, warning=warning)
        return content, Job(schema, framed.data)


def _shown_record(record: ConsumerRecord, mask: TopicMask, key: Content | None, value: Content | None) -> ShownRecord:
    key = _masked(key, mask.key)
    value = _masked(value, mask.value)
    if mask != TopicMask():
        record = record._replace(
            key=_bytes_of(key.text) if key is not None and key.is_masked else record.key,
            value=_bytes_of(value.text) if value is not None and value.is_masked else record.value,
            headers=[(name, HIDDEN.encode() if mask.hides_header(name) else data) for name, data in record.headers],
            serialized_key_size=-1,
            serialized_value_size=-1,
            serialized_header_size=-1,
        )
    headers = tuple((name, shown(data)) for name, data in record.headers)
    return ShownRecord(record.partition, record.offset, record.timestamp, key, value, headers, record)


def _bytes_of(text: str) -> bytes:
    return text.encode(errors="backslashreplace")


def _masked(content: Content | None, fields: frozenset[str]) -> Content | None:
    if content is None or not fields:
        return content
    hidden = hide(HIDDEN if content.problem else content.data, fields, content.branch_names)
    text = hidden if isinstance(hidden, str) else dump_json(hidden)
    # The path of a field that does not fit can have the keys of a map in it.
    problem = "the reason is hidden, too" if content.problem and content.schema else content.problem
    if not content.schema and content.schema_id is not None:  # the id may be four bytes of something else
        return Content(text, problem=problem and "the reason is hidden, too", is_masked=True)
    return replace(content, text=text, problem=problem, is_masked=True)


def shown(data: bytes | None) -> str:
    """Returns bytes as people can read them: text as it is, anything else in hexadecimal. Large ones are shortened."""
    if data is None:
        return ""
    if len(data) > USUAL_BATCH_BYTES_MAX:
        end = _BEGINNING_BYTES
        while end > _BEGINNING_BYTES - 3 and 0x80 <= data[end] < 0xC0:  # not within a character of UTF-8
            end -= 1
        return f"{shown(data[:end])} ... (shortened from {len(data)} bytes)"
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return data.hex(" ")
    return text if text.isprintable() or not any(c < " " and c not in "\t\r\n" for c in text) else data.hex(" ")
