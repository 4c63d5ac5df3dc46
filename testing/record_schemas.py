"""Encodes the records that a test seeds, and decodes those that it reads, with the kit's schema registry.

The schemas are the test's own, so the codecs run in its process and not in a sandbox.
"""

import os
from collections.abc import Callable, Mapping
from types import UnionType
from typing import TYPE_CHECKING, Any, cast, override

from ..deploy.machine.registry_extra import check_registry_extra
from ..schemas.formats import Codec, format_of
from ..schemas.schema import InvalidRecordError, Schema, SchemaType
from ..schemas.sources import LATEST, schema_of
from ..schemas.wire_format import Part, frame, subject_of, unframe
from .kit_registry import KitRegistry
from .python_values import is_message, plain
from .record import Record

if TYPE_CHECKING:
    from ..schemas.registry_client import RegistryClient
    from ..schemas.resolver import Resolver

type SchemaSource = str | Mapping[str, Any] | list[Any] | os.PathLike[str] | type | UnionType


class RecordSchemas:
    """The codecs of one kit."""

    def __init__(self, registry: KitRegistry | None) -> None:
        self._registry = registry
        self._resolver: Resolver | None = None
        self._codecs: dict[tuple[Schema, str], Codec] = {}

    def encoder(
        self, subject: str, source: SchemaSource, schema_type: str | None, message: str = ""
    ) -> Callable[[Any], bytes]:
        """Registers a schema, or for "latest" gets it.

        :raises ValueError: the registry refuses that
        """
        __tracebackhide__ = True
        check_registry_extra()  # first, because these imports need it
        from ..client.serialization.models import model_of
        from ..schemas.registry_client import RegistryError, path_of
        from ..schemas.resolver import get_schema, get_version
        from ..schemas.subjects import register_model
        from ..schemas.typed.codecs import encoder

        model = None if isinstance(source, str | Mapping | list | os.PathLike) else model_of(source)
        try:
            client = self._client()
            if model is not None:
                schema_id = register_model(client, subject, model)
                schema = get_schema(client, schema_id, subject)
            elif source == LATEST:
                version = get_version(client, subject)
                schema_id = version.id
                schema = version.schema
            else:
                schema = schema_of(source, schema_type)
                body = {"schema": schema.text, "schemaType": schema.type}
                schema_id = client.request("POST", path_of("subjects", subject, "versions"), body)["id"]
        except RegistryError as error:
            raise ValueError(f"the schema of {subject} cannot be used: {error}") from None
        if model is not None and schema.type is SchemaType.PROTOBUF:
            message = message or cast(Any, model.classes[0]).DESCRIPTOR.full_name
        self._codec(schema, message)  # a wrong `message` is an error even if there are no values

        def encode(value: Any) -> bytes:
            if model is not None and schema.type is SchemaType.JSON and isinstance(value, model.classes):
                return frame(schema_id, encoder(model, schema)(value))
            codec = self._codec(schema, value.DESCRIPTOR.full_name if is_message(value) else message)
            return frame(schema_id, codec.encode_python(plain(value, as_json=schema.type == SchemaType.JSON)))

        return encode

    def decode(self, record: Record, part: Part) -> Any:
        """Decodes a key or value, as `Record.decoded` describes."""
        __tracebackhide__ = True
        check_registry_extra()
        from ..schemas.registry_client import RegistryError
        from ..schemas.resolver import Resolver

        framed = unframe(record.key if part == "key" else record.value, record.header_list, part)
        if framed is None:
            raise ValueError(f"the {part} of {record!r} names no schema; a registry's serializer did not write it")
        resolver = self._resolver = self._resolver or Resolver(self._client(), lookups_max=None)
        try:
            schema = resolver.schema(framed.schema_id, subject_of(record.topic, part))
            return self._codec(schema).decode_python(framed.data)
        except RegistryError as error:
            self._resolver = None  # it would not ask again for some time
            raise ValueError(f"the {part} of {record!r} cannot be decoded: {error}") from None
        except InvalidRecordError as error:
            raise ValueError(f"the {part} of {record!r} does not fit schema {framed.schema_id}: {error}") from None

    def _client(self) -> RegistryClient:
        if self._registry is None:
            raise ValueError("a record that was pickled cannot be decoded, because it has lost its schema registry")
        return self._registry.client()

    @override
    def __reduce__(self) -> tuple[Any, ...]:
        """Leaves the registry out when a record is pickled."""
        return RecordSchemas, (None,)

    def __deepcopy__(self, memo: object) -> RecordSchemas:
        return self

    def _codec(self, schema: Schema, message: str = "") -> Codec:
        if (schema, message) not in self._codecs:
            self._codecs[schema, message] = format_of(schema.type).codec(schema, message)
        return self._codecs[schema, message]
