"""The topic of a schema registry, which a restore must bring back with the same offsets.

Each of its records has its own offset in the key, and a registry ignores one that is elsewhere.
"""

import json
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ...proto.records.codec import DecodedRecord
    from .archive import Archive
    from .manifest import ArchivedTopic


def is_bound_to_offset(key: bytes | None) -> bool:
    """Returns True for the key of a registry's record that is void at any other offset."""
    return {"keytype", "seq"} <= _fields(key).keys()


def is_schema_log(archive: Archive, topic: ArchivedTopic) -> bool:
    """Returns True for the topic of a registry, also if it has another name than the usual one."""
    if topic.partitions != 1:
        return False
    first = next(archive.partition_of(topic, 0).records(), None)
    return first is not None and {"keytype", "magic"} <= _fields(first.key).keys()


def without_lost_races(records: list[DecodedRecord], topic: ArchivedTopic) -> list[DecodedRecord]:
    """Leaves out the records of writers that have lost a race. In another topic, a registry would take them for the
    sign of a copy at other offsets, and refuse to start.
    """
    topic_id = topic.topic_id.replace("-", "")
    keys = ((record, _fields(record.key) if record.value else {}) for record in records)
    return [record for record, key in keys if key.get("topic") != topic_id or key.get("seq") == record.offset]


def _fields(key: bytes | None) -> dict[str, Any]:
    try:
        fields = json.loads(key or b"")
    except ValueError, RecursionError:
        return {}
    return fields if isinstance(fields, dict) else {}
