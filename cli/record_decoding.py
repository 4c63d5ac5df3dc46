"""What `klamm consume` does with a schema registry."""

import sys
from collections import defaultdict
from collections.abc import Sequence
from operator import attrgetter
from typing import Final

from ..client.structs import ConsumerRecord
from ..operations.record_files import Meaning, decoded_json_line
from ..operations.record_json import json_line
from ..schemas.record_decoder import Content, decode_all
from ..schemas.registry_client import RegistryClient
from ..schemas.resolver import Resolver
from ..schemas.sandbox import BlockingSandbox
from ..schemas.wire_format import Part
from .terminal.output import say

_LOOKUPS_MAX: Final = 1000
_PARTS: Final[tuple[Part, ...]] = ("key", "value")


class Decoding:
    """Decodes records with the schemas that they name. A call costs much more than a record, so pass a whole poll.

    :param client: None leaves all records as they are
    """

    def __init__(self, client: RegistryClient | None, sandbox: BlockingSandbox) -> None:
        self._resolver = None if client is None else Resolver(client, _LOOKUPS_MAX)
        self._sandbox = sandbox

    def contents(self, records: Sequence[ConsumerRecord], part: Part) -> dict[int, Content]:
        """Returns the keys or values that name a schema, by the place of their record in the list."""
        if self._resolver is None:
            return {}
        contents = decode_all(self._resolver, self._sandbox, records, part)
        return {place: content for place, content in enumerate(contents) if content is not None}

    def shown(self, records: Sequence[ConsumerRecord], part: Part) -> list[bytes]:
        """Returns the keys or values, with JSON in place of those that can be decoded."""
        shown = [data or b"" for data in map(attrgetter(part), records)]
        for place, content in self._reported(records, part).items():
            if not content.problem:
                shown[place] = content.text.encode(errors="backslashreplace")
        return shown

    def json_lines(self, records: Sequence[ConsumerRecord]) -> list[bytes]:
        """Returns the lines with the exact bytes, and what they mean."""
        meanings: defaultdict[int, dict[str, Meaning]] = defaultdict(dict)
        for part in _PARTS:
            for place, content in self._reported(records, part).items():
                meanings[place][part] = Meaning(content.schema_id, content.text, content.problem)
        return [
            decoded_json_line(record, meanings[place]) if place in meanings else json_line(record)
            for place, record in enumerate(records)
        ]

    def _reported(self, records: Sequence[ConsumerRecord], part: Part) -> dict[int, Content]:
        contents = self.contents(records, part)
        for place, content in contents.items():
            if content.problem:
                record = records[place]
                say(
                    f"klamm: {record.topic}-{record.partition}, offset {record.offset}: the {part} is shown as it is, "
                    f"because it cannot be decoded with schema {content.schema_id}: {content.problem}",
                    sys.stderr,
                )
        return contents
