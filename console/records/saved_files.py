"""The lines of the files in which the console saves records. They have only what the masks leave visible."""

from typing import Final

from ...base.exact_json import dump_json
from ...operations.record_files import Meaning, csv_line, decoded_json_line, escaped_bytes
from .contents import Content, ShownRecord

_INCOMPLETE: Final = "incomplete"


class JsonLines:
    """The lines of `klamm consume --json`."""

    media_type = "application/x-ndjson"
    heading = b""

    def line(self, record: ShownRecord) -> bytes:
        meanings = {
            part: Meaning(content.schema_id, content.text, content.problem)
            for part, content in (("key", record.key), ("value", record.value))
            if content is not None and _has_meaning(content)
        }
        return decoded_json_line(record.visible, meanings)

    def last_line(self, reason: str) -> bytes:
        """Returns the line that says why records may be missing."""
        return dump_json({_INCOMPLETE: reason}).encode() + b"\n"


class Csv:
    """A row for each record."""

    media_type = "text/csv"
    heading = csv_line(["partition", "offset", "timestamp", "key", "value", "headers", "deleted"])

    def line(self, record: ShownRecord) -> bytes:
        visible = record.visible
        headers = [[name, _text(None, data)] for name, data in visible.headers]
        return csv_line(
            [
                *map(str, (record.partition, record.offset, record.timestamp)),
                _text(record.key, visible.key),
                _text(record.value, visible.value),
                dump_json(headers) if headers else None,
                dump_json(visible.value is None),
            ]
        )

    def last_line(self, reason: str) -> bytes:
        """Returns the row that says why records may be missing."""
        return csv_line([None, None, None, _INCOMPLETE, reason, None, None])


FORMATS: Final[dict[str, JsonLines | Csv]] = {"jsonl": JsonLines(), "csv": Csv()}
"""By the suffix of the file."""


def _has_meaning(content: Content) -> bool:
    """Returns True if it was decoded, or if that has failed. Without a registry, nobody has tried."""
    return bool(content.schema or (content.schema_id and content.problem)) and not content.is_masked


def _text(content: Content | None, data: bytes | None) -> str | None:
    if content is not None and content.is_decoded:
        return content.text
    if data is None:
        return None
    try:
        return escaped_bytes(data) if b"\0" in data else data.decode()
    except UnicodeDecodeError:
        return escaped_bytes(data)
