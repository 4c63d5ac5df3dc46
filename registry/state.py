"""All that the registry knows, with its indexes. Only `replay.py` changes it. Pure."""

from collections.abc import Iterator
from operator import attrgetter
from typing import Any, Final

from .records import Item, KeyType
from .sizes import DELETED_ID_BYTES, entry_size, item_size, version_size
from .subjects import DEFAULT_CONTEXT, join, split
from .version import Json, Version

DEFAULT_LEVEL: Final = "BACKWARD"
type _Place = tuple[str, int]  # a subject and a version


class State:
    """Subjects, settings and ids. A scope is a subject, a context such as `:.staging:`, or "" for the registry."""

    def __init__(
        self, default_level: str = DEFAULT_LEVEL, cluster_id_floor: int = 0, *, refuses_wrong_values: bool = True
    ) -> None:
        self.default_level = default_level
        self.refuses_wrong_values = refuses_wrong_values
        self.subjects: dict[str, dict[int, Version]] = {}  # none is empty
        self.configs: dict[str, Json] = {}
        self.modes: dict[str, str] = {}
        self.highest_ids: dict[str, int] = {}  # by context; never falls
        self.cluster_id_floor = cluster_id_floor  # a history that was lost may have used the ids up to here (rule 51)
        self.deleted_ids: dict[tuple[str, int], str] = {}  # by context and id: the GUID at its first hard delete
        self.stored_bytes = 0  # an estimate of the memory that all this takes
        self._by_id: dict[tuple[str, int], dict[_Place, None]] = {}
        self._by_guid: dict[str, dict[_Place, None]] = {}
        self._referrers: dict[_Place, dict[_Place, None]] = {}

    @property
    def id_count(self) -> int:
        """The number of schemas."""
        return len(self._by_id)

    def contexts(self) -> list[str]:
        """Returns every context that has, or had, a schema."""
        return sorted({DEFAULT_CONTEXT, *self.highest_ids})

    def has_context(self, context: str) -> bool:
        """Returns whether a context has had a schema, or has settings or a mode of its own."""
        scope = join(context, "")
        return not scope or context in self.highest_ids or scope in self.configs or scope in self.modes

    def versions(self, subject: str, *, deleted: bool = False) -> list[Version]:
        """Returns the versions of a subject, oldest first; with `deleted`, also the soft-deleted ones."""
        by_number = self.subjects.get(subject, {})
        return [by_number[number] for number in sorted(by_number) if deleted or not by_number[number].deleted]

    def version(self, subject: str, number: int) -> Version | None:
        """Returns one version, even if it is soft-deleted."""
        return self.subjects.get(subject, {}).get(number)

    def with_id(self, context: str, schema_id: int) -> list[Version]:
        """Returns the versions that have this id. If another registry has given it twice, those of the later schema."""
        holders = self._at(self._by_id.get((context, schema_id)))
        if len(holders) < 2:
            return holders
        later = max(reversed(holders), key=attrgetter("timestamp_ms"))  # a soft delete changes the order in the topic
        return [version for version in holders if version.content == later.content]

    def is_ambiguous(self, context: str, schema_id: int) -> bool:
        """Returns whether the last version with this id has another schema than the first one."""
        places = self._by_id[context, schema_id]
        if len(places) < 2:
            return False
        first, last = self._at(dict.fromkeys((next(iter(places)), next(reversed(places)))))
        return first.content != last.content

    def with_guid(self, guid: str) -> list[Version]:
        """Returns the versions that have this GUID, in all contexts."""
        return self._at(self._by_guid.get(guid))

    def referrers(self, version: Version) -> list[Version]:
        """Returns the versions that have a reference to this one."""
        return self._at(self._referrers.get((version.subject, version.version)))

    def config(self, scope: str) -> Json:
        """Returns the settings that apply: a subject's override its context's, and those override the registry's."""
        merged: Json = {"compatibilityLevel": self.default_level}
        for level in _scopes(scope):
            merged |= self.configs.get(level, {})
        return merged

    def mode(self, scope: str) -> str:
        """Returns the mode that applies. READONLY_OVERRIDE beats the modes within its scope."""
        modes = [self.modes[level] for level in _scopes(scope) if level in self.modes]
        return "READONLY_OVERRIDE" if "READONLY_OVERRIDE" in modes else modes[-1] if modes else "READWRITE"

    def growth(self, item: Item, value: Any) -> int:
        """Returns how many bytes a new value would add to `stored_bytes`. The records of a delete count as 0."""
        if item.type is KeyType.DELETED_IDS:
            return 0
        is_new_context = item.type is KeyType.SCHEMA and value.context not in self.highest_ids
        return (entry_size(value.context) if is_new_context else 0) + item_size(item, value) - self._size(item)

    def _size(self, item: Item) -> int:
        if item.type is KeyType.CONFIG and item.name in self.configs:
            return entry_size(item.name, self.configs[item.name])
        if item.type is KeyType.MODE and item.name in self.modes:
            return entry_size(item.name)
        if item.type is KeyType.SCHEMA and (version := self.version(item.name, item.version)):
            return version_size(version)
        return 0

    def put(self, item: Item, value: Any) -> None:
        """Sets an item other than a version to a value from `decode_value`."""
        match item.type:
            case KeyType.DELETE_SUBJECT:
                for version in self.versions(item.name):
                    if version.version <= value:
                        self.put_version(version._replace(deleted=True))
            case KeyType.CONFIG:
                self.stored_bytes += self.growth(item, value)
                self.configs[item.name] = value
            case KeyType.MODE:
                self.stored_bytes += self.growth(item, value)
                self.modes[item.name] = value
            case KeyType.CONTEXT:
                self._note_id(item.name, 0)
            case KeyType.DELETED_IDS:
                self.stored_bytes += DELETED_ID_BYTES * sum(
                    (item.name, schema_id) not in self.deleted_ids for schema_id in value
                )
                self.deleted_ids |= {(item.name, schema_id): guid for schema_id, guid in value.items()}
                self._note_id(item.name, max(value, default=0))

    def remove(self, item: Item) -> None:
        """Forgets an item, if it is there."""
        self.stored_bytes -= self._size(item)
        if item.type is KeyType.CONFIG:
            self.configs.pop(item.name, None)
        elif item.type is KeyType.MODE:
            self.modes.pop(item.name, None)
        elif item.type is KeyType.SCHEMA and (version := self.version(item.name, item.version)):
            for index, key in self._index_keys(version):
                index[key].pop((item.name, item.version), None)
                if not index[key]:
                    del index[key]
            del self.subjects[item.name][item.version]
            if not self.subjects[item.name]:
                del self.subjects[item.name]

    def put_version(self, version: Version) -> int:
        """Adds or replaces a version. Returns the number of versions that have its id."""
        subject, number, schema_id, guid, content, _, _ = version
        place = (subject, number)
        context = split(subject)[0]
        old = self.version(subject, number) if subject in self.subjects else None
        if old is not None and (old.id, old.guid, old.content) != (schema_id, guid, content):
            self.remove(Item(KeyType.SCHEMA, subject, number))
            old = None
        if old is None:
            self.stored_bytes += version_size(version)
        self.subjects.setdefault(subject, {})[number] = version
        holders = self._by_id.setdefault((context, schema_id), {})
        holders[place] = None
        self._by_guid.setdefault(guid, {})[place] = None
        if content.references:
            for target in version.referenced():
                self._referrers.setdefault(target, {})[place] = None
        self._note_id(context, schema_id)
        return len(holders)

    def _index_keys(self, version: Version) -> Iterator[tuple[dict[Any, dict[_Place, None]], Any]]:
        """Returns the index entries that `put_version` made for a version."""
        yield self._by_id, (version.context, version.id)
        yield self._by_guid, version.guid
        yield from ((self._referrers, place) for place in dict.fromkeys(version.referenced()))

    def _note_id(self, context: str, schema_id: int) -> None:
        if context not in self.highest_ids:
            self.stored_bytes += entry_size(context)
        if schema_id > self.highest_ids.setdefault(context, 0):
            self.highest_ids[context] = schema_id

    def _at(self, places: dict[_Place, None] | None) -> list[Version]:
        return [self.subjects[subject][number] for subject, number in places or ()]


def _scopes(scope: str) -> tuple[str, ...]:
    """Returns the scopes that apply to this one, from the widest to the narrowest.

    The first is Confluent's name for all contexts.
    """
    return ":.__GLOBAL:", "", join(split(scope)[0], ""), scope
