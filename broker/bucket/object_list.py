"""The list of a partition's objects. The metadata name the last two, and each footer names 16 to 256 earlier ones."""

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import islice, pairwise
from typing import Final

from ...proto.bucket_pb2 import ObjectFooter, RemoteLogRecord, RemoteObject
from .objects import Block, blocks_of, decode_footer, end_of
from .store import DamagedObjectError, Listed, Store, UnreadableObjectError

_FOOTERS_TRIED: Final = 4


class ObjectList:
    """All objects of one `RemoteLogRecord`, oldest first. The first may begin before the record's start."""

    def __init__(self, record: RemoteLogRecord, objects: Sequence[RemoteObject]) -> None:
        self.record: Final = record
        self.objects: Final = [entry for entry in objects if end_of(entry) > record.start_offset]
        self._ends = [end_of(entry) for entry in self.objects]

    @classmethod
    def without_reading(cls, record: RemoteLogRecord, known: ObjectList | None) -> ObjectList | None:
        """Returns the list if it follows from the record and an earlier list, as it does after most uploads."""
        objects = _joined(known, list(record.newest))
        return cls(record, objects) if _is_complete(record, objects) else None

    @classmethod
    async def load(cls, store: Store, record: RemoteLogRecord, known: ObjectList | None = None) -> ObjectList:
        """Reads the list from the footers of its objects.

        :raises BucketError: the footers cannot be read. A list is never returned in part.
        """
        objects = _joined(known, list(record.newest))
        while not _is_complete(record, objects):
            earlier = await _read_earlier(store, objects)
            objects = _joined(known, earlier + objects)
        if any(end_of(previous) != entry.base_offset for previous, entry in pairwise(objects)):
            raise DamagedObjectError(f"the objects before {objects[-1].key} do not follow one another")
        return cls(record, objects)

    def blocks_from(self, offset: int) -> Iterator[Block]:
        """Yields the block that holds `offset`, and all after it."""
        for index in range(bisect_right(self._ends, offset), len(self.objects)):
            yield from (block for block in blocks_of(self.objects[index]) if block.end_offset > offset)

    def has(self, block: Block) -> bool:
        """Returns False if the block is below the start, or its object was replaced."""
        return block == next(self.blocks_from(max(block.base_offset, self.record.start_offset)), None)


async def read_footer(store: Store, entry: RemoteObject) -> ObjectFooter:
    """Reads the footer of an object.

    :raises BucketError: it cannot be read.
    """
    position = sum(block.size_bytes for block in entry.blocks)
    return decode_footer(entry.key, await store.get(entry.key, position, entry.size_bytes))


async def read_unlisted_footer(store: Store, listed: Listed) -> ObjectFooter:
    """Reads the footer of an object that is known only from a listing. Its entry is complete.

    It checks the blocks too, because the object may be an upload that was stored damaged and never listed.
    """
    data = await store.get(listed.key)
    footer = decode_footer(listed.key, data)
    for block in blocks_of(footer.entry):
        block.check(data[block.position : block.position + block.size_bytes])
    footer.entry.size_bytes = listed.size_bytes
    return footer


def _is_complete(record: RemoteLogRecord, objects: list[RemoteObject]) -> bool:
    return not objects or objects[0].base_offset <= record.start_offset


def _joined(known: ObjectList | None, objects: list[RemoteObject]) -> list[RemoteObject]:
    """Puts the known earlier objects in front of these.

    The objects before a given one never change, so they can come from any list that has it.
    """
    if known is not None and objects:
        index = bisect_right(known.objects, objects[0].base_offset, key=end_of)
        if index < len(known.objects) and known.objects[index].key == objects[0].key:
            return known.objects[:index] + objects
    return objects


async def _read_earlier(store: Store, objects: list[RemoteObject]) -> list[RemoteObject]:
    """Returns objects that precede these, from the first readable footer that names any."""
    failure: UnreadableObjectError = DamagedObjectError(f"no footer names the object before {objects[0].key}")
    for entry in islice(objects, _FOOTERS_TRIED):
        try:
            footer = await read_footer(store, entry)
        except UnreadableObjectError as error:
            failure = error
            continue
        earlier = [named for named in footer.earlier if named.base_offset < objects[0].base_offset]
        if earlier:
            return earlier
    raise failure
