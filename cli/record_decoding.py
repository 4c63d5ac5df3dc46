"""What `klamm consume` does with a schema registry."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from typing import Final

from ..client.operations.record_json import json_line
from ..client.structs import ConsumerRecord
from ..schemas.record_decoder import Content, decode_all
from ..schemas.registry_client import RegistryClient
from ..schemas.resolver import Resolver
from ..schemas.sandbox import BlockingSandbox
from ..schemas.wire_format import Part
from .terminal.output import say

_LOOKUPS_MAX: Final = 1000


class Decoding:
    """Decodes the records of each poll together, and then hands them out one by one."""

    def __init__(self, client: RegistryClient, sandbox: BlockingSandbox, parts: Sequence[Part]) -> None:
        self._resolver = Resolver(client, _LOOKUPS_MAX)
        self._sandbox = sandbox
        self._parts = parts
        self._contents: dict[tuple[int, Part], Content] = {}

    def prepare(self, records: Sequence[ConsumerRecord]) -> None:
        """Decodes the records of a poll. Call it before the other methods."""
        self._contents = {
            (id(record), part): content
            for part in self._parts
            for record, content in zip(records, decode_all(self._resolver, self._sandbox, records, part), strict=True)
            if content is not None
        }

    def decoded(self, record: ConsumerRecord) -> ConsumerRecord:
        """Returns the record with JSON in place of what could be decoded."""
        for part, content in self._reported(record).items():
            if not content.problem:
                text = content.text.encode(errors="backslashreplace")
                record = record._replace(key=text) if part == "key" else record._replace(value=text)
        return record

    def json_line(self, record: ConsumerRecord) -> bytes:
        """Returns the line with the exact bytes, and what they mean."""
        more = {}
        for part, content in self._reported(record).items():
            more[f"{part}_schema_id"] = json.dumps(content.schema_id)
            if content.problem:
                more[f"{part}_error"] = json.dumps(content.problem)
            else:
                more[f"{part}_decoded"] = content.text
        return json_line(record, more)

    def _reported(self, record: ConsumerRecord) -> dict[Part, Content]:
        contents = {
            part: self._contents[id(record), part] for part in self._parts if (id(record), part) in self._contents
        }
        for part, content in contents.items():
            if content.problem:
                say(
                    f"klamm: {record.topic}-{record.partition}, offset {record.offset}: the {part} is shown as it is, "
                    f"because it cannot be decoded with schema {content.schema_id}: {content.problem}",
                    sys.stderr,
                )
        return contents
