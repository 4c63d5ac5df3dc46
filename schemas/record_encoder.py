"""Turns JSON into the key or value of a record, with the id of its schema in front."""

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from ..base.exact_json import dump_json, parse_json
from .registry_client import RegistryClient, RegistryError
from .resolver import get_version
from .rules import check_writable
from .sandbox import BlockingSandbox, Encoded, Job
from .schema import Schema
from .sources import LATEST, SourceOptions, read_source
from .subjects import Draft, check_latest_rules, is_open, register, writable_schema
from .wire_format import frame


class Encoder(NamedTuple):
    """Encodes with one schema. `message` is the Protobuf message; by default, the first one."""

    sandbox: BlockingSandbox
    schema_id: int
    schema: Schema
    message: str = ""

    def encode(self, texts: Sequence[bytes]) -> list[Encoded]:
        """Returns the bytes for each JSON text, or why it does not fit the schema."""
        results = self.sandbox.encode([Job(self.schema, text, self.message) for text in texts])
        return [encoded if encoded.problem else Encoded(frame(self.schema_id, encoded.data)) for encoded in results]


class ChosenSchema(NamedTuple):
    """A schema with its id, and what the registry has said when it was registered."""

    id: int
    schema: Schema
    warnings: tuple[str, ...] = ()


def choose_schema(client: RegistryClient, subject: str, choice: str | None) -> ChosenSchema | None:
    """Returns the schema with which to write records.

    `choice` is "latest", an id, or a source, which is registered. None means the latest version if there is one.

    :raises RegistryError: there is no such schema, or the registry refuses it
    :raises InvalidSchemaError: the subject or the schema has a rule that writers must apply
    """
    if choice is None or choice == LATEST:
        try:
            latest = get_version(client, subject)
        except RegistryError as error:
            if choice is None and error.code in (404, 40401):
                return None
            raise
        check_writable(subject, latest.schema.rules)
        return ChosenSchema(latest.id, latest.schema)
    check_latest_rules(client, subject)
    if choice.isascii() and choice.isdigit():
        return ChosenSchema(int(choice), writable_schema(client, int(choice), subject))
    schema = read_source(choice, SourceOptions(is_open=lambda: is_open(client, subject)))
    done = register(client, subject, Draft(schema))
    schema_id = done[-1].id
    warnings = tuple(warning for registered in done for warning in registered.warnings)
    # The registry's form can have added rules, and another registry's can have other indexes for Protobuf's messages.
    return ChosenSchema(schema_id, writable_schema(client, schema_id, subject), warnings)


def key_as_json(key: bytes) -> bytes:
    """Returns the JSON of a key that a user has typed. Keys are often strings, and need no quotes then.

    :raises ValueError: it is not UTF-8
    """
    try:
        parse_json(key)
    except UnicodeDecodeError:
        raise ValueError("the key has a schema, but is not UTF-8") from None
    except ValueError:
        return dump_json(key.decode()).encode()
    return key


def other_key_reading(key: bytes) -> bytes:
    """Turns 12345 into "12345", and back. Only the key's schema can tell which of them is meant."""
    with suppress(ValueError):
        if isinstance(content := parse_json(key), str):
            return content.encode()
    return dump_json(key.decode()).encode()
