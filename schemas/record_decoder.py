"""Decodes the keys and values of records with the schemas that they name, and finds those that do not fit."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, NamedTuple, override

from ..base.escaping import printable
from ..client import reading
from ..client.record_range import END, START, RecordRange
from ..client.structs import ConsumerRecord
from .registry_client import RegistryClient, RegistryError, path_of
from .resolver import Resolver, StraySchemaError
from .sandbox import BlockingSandbox, Job
from .wire_format import Part, SchemaId, subject_of, unframe

if TYPE_CHECKING:
    from ..client.consumer import Consumer


class Content(NamedTuple):
    """A key or value that names a schema: its JSON text, or why there is none."""

    schema_id: SchemaId
    text: str = ""
    problem: str = ""
    error: RegistryError | None = None
    """Set if the problem is that the schema could not be fetched."""


class Misfit(NamedTuple):
    """A key or value that a deserializer would fail on."""

    partition: int
    offset: int
    part: Part
    schema_id: SchemaId | None
    problem: str

    @override
    def __str__(self) -> str:
        schema = "" if self.schema_id is None else f" (schema {self.schema_id})"
        return f"partition {self.partition}, offset {self.offset}, {self.part}{schema}: {printable(self.problem)}"


def decode_all(
    resolver: Resolver, sandbox: BlockingSandbox, records: Sequence[ConsumerRecord], part: Part
) -> list[Content | None]:
    """Returns a result for the key or value of each record; None if it names no schema."""
    results: list[Content | None] = [None] * len(records)
    jobs: dict[tuple[int, SchemaId], Job] = {}
    for place, record in enumerate(records):
        if (framed := unframe(getattr(record, part), record.headers, part)) is None:
            continue
        try:
            schema = resolver.schema(framed.schema_id, subject_of(record.topic, part))
        except RegistryError as error:
            results[place] = Content(framed.schema_id, problem=str(error), error=error)
        else:
            jobs[place, framed.schema_id] = Job(schema, framed.data)
    for (place, schema_id), decoded in zip(jobs, sandbox.decode(list(jobs.values())), strict=True):
        results[place] = Content(schema_id, decoded.text, decoded.problem)
    return results


def verify_topic(
    consumer: Consumer,
    client: RegistryClient,
    sandbox: BlockingSandbox,
    topic: str,
    on_misfit: Callable[[Misfit], object],
) -> int:
    """Reads the records that a topic has now, and returns their number. Tombstones always fit.

    Keys are often plain text or numbers. So they need a schema only if the topic has a subject for them.

    :raises RegistryError: the registry cannot be asked, so nothing can be said about a record
    """
    resolver = Resolver(client, lookups_max=None)
    has_key_subject = bool(client.find(path_of("subjects", subject_of(topic, "key"), "versions")))
    partitions = reading.partitions_of(consumer, [topic], ())
    starts, ends = reading.offsets_of_range(consumer, partitions, RecordRange(START, END))
    assert ends is not None
    consumer.assign(partitions)
    for partition, start in starts.items():
        consumer.seek(partition, start)
    batch: list[ConsumerRecord] = []
    count = 0

    def verify_batch() -> None:
        nonlocal count
        keys = decode_all(resolver, sandbox, batch, "key")
        values = decode_all(resolver, sandbox, batch, "value")
        for record, key, value in zip(batch, keys, values, strict=True):
            for misfit in (_misfit(record, "key", key, has_key_subject), _misfit(record, "value", value, True)):
                if misfit is not None:
                    on_misfit(misfit)
        count += len(batch)
        batch.clear()

    reading.read_records(consumer, ends, batch.append, on_poll_end=verify_batch)
    return count


def _misfit(record: ConsumerRecord, part: Part, content: Content | None, needs_schema: bool) -> Misfit | None:
    if content is None:
        if getattr(record, part) is None or not needs_schema:
            return None
        return Misfit(record.partition, record.offset, part, None, "it has no schema id, in a prefix or in a header")
    if content.error is not None and not isinstance(content.error, StraySchemaError):
        raise content.error
    if not content.problem or (content.error is not None and not needs_schema):
        return None
    return Misfit(record.partition, record.offset, part, content.schema_id, content.problem)
