"""Turns the records of `_schemas` into the state, and knows which of them no longer count. Pure.

The state is the same from the whole log and from any compaction of it: only obsolete records get tombstones, and a
record that removes something gets its own only after all that it has removed.
"""

import logging
from collections import Counter
from dataclasses import dataclass
from typing import Final

from .log import LogRecord
from .records import CLEANUP_HEADERS, Item, Key, KeyType, UnreadableRecordError, decode_key, decode_value
from .sizes import item_size
from .state import State

logger = logging.getLogger(__name__)

_WITHOUT_EFFECT: Final = (KeyType.NOOP, KeyType.CLEAR_SUBJECT)
"""With CLEAR_SUBJECT, Confluent forgets soft-deleted versions. Here they stay: topics may still hold their ids."""
_SCHEMA: Final = KeyType.SCHEMA  # an enum is slow to ask for its members
_REMOVE: Final = KeyType.REMOVE


@dataclass(slots=True)
class _Stored:
    item: Item
    key: bytes
    after: tuple[bytes, ...] = ()  # the keys that need their tombstones first, or else their items would come back
    owner: str = ""
    size: int = 0  # what it uses of its owner's share


class Replay:
    """Reads one topic from its start."""

    def __init__(self, state: State, topic_id: str, counters: Counter[str], earlier_ids: tuple[str, ...] = ()) -> None:
        self.state = state
        self.position = 0  # the next offset to read
        self.bytes_by_owner: Counter[str] = Counter()
        self._topic_ids = (topic_id, *earlier_ids)
        self._counters = counters
        self._current: dict[Item, _Stored] = {}
        self._obsolete: dict[bytes, _Stored] = {}
        self._obsolete_of: dict[Item, dict[bytes, None]] = {}
        self._misplaced: dict[bytes, Key] = {}  # void, but perhaps only because they were copied here

    def apply(self, record: LogRecord) -> int | None:
        """Returns the `node` of the record if it is a change that counts. An odd record is logged and skipped."""
        try:
            key = decode_key(record.key)
            assert record.key is not None
            if key.item.type in _WITHOUT_EFFECT:
                return None
            if not record.value:  # Karapace deletes with an empty value
                self._end(key, record.key, is_cleanup=CLEANUP_HEADERS[0] in record.headers)
            elif key.seq is not None and key.seq != record.offset:
                self._skip(key, record.key, record.offset)
            else:
                self._change(key.item, key.owner, record.key, record.value, record)
                return key.node
        except UnreadableRecordError as error:
            self._counters["odd_records"] += 1
            logger.warning("registry_record_skipped offset=%d reason=%s", record.offset, error)
        return None

    def owner_of(self, item: Item, writer: str) -> str:
        """Returns the owner of an item, which is `writer` if it is new.

        An item stays with the user who created it, so that nobody can pass stored bytes on to somebody else.
        """
        return self._current[item].owner if item in self._current else writer

    def obsolete_keys(self) -> list[bytes]:
        """Returns the keys that can get a tombstone now, in any order and by any instance."""
        return [
            key for key, obsolete in self._obsolete.items() if not any(map(self._obsolete.__contains__, obsolete.after))
        ]

    def is_shifted_copy(self) -> bool:
        """Returns whether the topic was copied to other offsets, so that its schemas are void though they were
        acknowledged.
        """
        from_klamm = any(key.topic is not None for key in self._misplaced.values())
        return from_klamm or len(self._misplaced) > len(self._current)  # Redpanda leaves its few void records

    def _change(self, item: Item, owner: str, key: bytes, data: bytes, record: LogRecord) -> None:
        value, removes = decode_value(item, data, record.timestamp)
        stored = _Stored(
            item, key, tuple(old for removed in removes for old in self._remove(removed)) if removes else ()
        )
        if item.type is _REMOVE:
            self._retire(stored)
            return
        if (old := self._current.get(item)) is not None:
            self._retire(old)
        if self._obsolete:
            self._forget(key)  # other registries use a key again
        self._current[item] = stored
        if owner:
            stored.owner = owner
            stored.size = item_size(item, value)
            self.bytes_by_owner[owner] += stored.size
        if item.type is not _SCHEMA:
            self.state.put(item, value)
        elif self.state.put_version(value) > 1:
            self._check_id(value.context, value.id, record.offset)

    def _check_id(self, context: str, schema_id: int, offset: int) -> None:
        if self.state.is_ambiguous(context, schema_id):
            self._counters["odd_records"] += 1
            logger.warning("registry_id_given_twice context=%s id=%d offset=%d", context, schema_id, offset)

    def _remove(self, item: Item) -> list[bytes]:
        """Returns the keys of all the item's records that have no tombstone yet."""
        if (old := self._current.pop(item, None)) is not None:
            self._retire(old)
            self.state.remove(item)
        return list(self._obsolete_of.get(item, ()))

    def _retire(self, stored: _Stored) -> None:
        if stored.size:
            self.bytes_by_owner[stored.owner] -= stored.size
            if not self.bytes_by_owner[stored.owner]:
                del self.bytes_by_owner[stored.owner]
        self._obsolete[stored.key] = stored
        self._obsolete_of.setdefault(stored.item, {})[stored.key] = None

    def _forget(self, key: bytes) -> None:
        if (stored := self._obsolete.pop(key, None)) is not None:
            del self._obsolete_of[stored.item][key]
            if not self._obsolete_of[stored.item]:
                del self._obsolete_of[stored.item]

    def _end(self, key: Key, key_bytes: bytes, *, is_cleanup: bool) -> None:
        current = self._current.get(key.item)
        if current is not None and (current.key == key_bytes or (key.seq is None and not is_cleanup)):
            self._remove(key.item)
        self._forget(key_bytes)
        self._misplaced.pop(key_bytes, None)

    def _skip(self, key: Key, key_bytes: bytes, offset: int) -> None:
        self._counters["void_records"] += 1
        if key.topic in self._topic_ids:
            self._retire(_Stored(key.item, key_bytes))
        else:
            self._misplaced[key_bytes] = key
            logger.warning("registry_record_skipped offset=%d reason=it was written for offset %s", offset, key.seq)
