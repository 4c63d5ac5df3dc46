"""Finds out what the bucket has of one partition after `klamm recover`, when the metadata may be older than it.

It only reads. The uploader decides what to commit.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress

from ...proto.bucket_pb2 import ObjectFooter, RemoteLogRecord, RemoteObject
from ...proto.identifiers import Offset
from ...proto.records.batch import batches
from ..bucket.bucket import Bucket
from ..bucket.object_list import read_unlisted_footer
from ..bucket.objects import Name, blocks_of, end_of, folder_of
from ..bucket.store import Listed, UnreadableObjectError
from ..replication.partition import Partition


class StoredObjects:
    """The objects in a partition's folder, whether or not the metadata list them. Call `load` first."""

    def __init__(self, bucket: Bucket, partition: Partition, check: Callable[[], None]) -> None:
        """`check` raises if this broker no longer leads the partition."""
        self._bucket = bucket
        self._partition = partition
        self._check = check
        self._stored: list[tuple[Name, Listed]] = []  # the last upload comes first

    async def load(self) -> None:
        listing = self._bucket.list(folder_of(self._bucket.prefix, self._partition.topic_id_partition))
        self._stored = [(name, listed) async for listed in listing if (name := Name.of(listed.key))]
        self._stored.sort(key=_upload_order, reverse=True)

    async def swept_below(self, old: RemoteLogRecord, recovery_offset: int, end_offset: int) -> int:
        """Returns where the last gap in the stored objects below `end_offset` ends, if a deletion explains it, or 0.

        The recovered metadata may lack that deletion, but each later footer has its start offset.
        """
        before_recovery = [(name, listed) for name, listed in self._stored if name.generation < recovery_offset]
        gap_end = _stored_from((name for name, _ in before_recovery), end_offset)
        for name, listed in before_recovery:
            if gap_end <= old.start_offset or name.generation <= old.generation:
                break
            with suppress(UnreadableObjectError):
                footer = await read_unlisted_footer(self._bucket, listed)
                return gap_end if gap_end <= footer.start_offset else 0
        return 0

    async def matches_log(self, entry: RemoteObject, history_end: int) -> bool:
        """Returns True unless the log is known to lack the last batch of an object.

        Nodes that start from older folders use the same leader epochs again, and may take records before they have seen
        the bucket. So equal epochs are not enough, and the batches are compared.
        """
        log = self._partition.log
        *_, block = blocks_of(entry)
        if not self._partition.bucket.log_continues(block.end_offset, block.leader_epoch):
            return False
        if block.end_offset <= history_end:
            return True
        try:
            data = await self._bucket.get(block.key, block.position, block.position + block.size_bytes)
            block.check(data)
        except UnreadableObjectError:  # it is then listed, and repaired like any damaged object
            return True
        self._check()
        last_offset = Offset(block.end_offset - 1)
        if last_offset < log.log_start_offset or log.damage_at(last_offset):
            return True
        *_, (_, uploaded) = batches(data[: block.records_bytes])
        on_disk = log.view(last_offset, max_bytes=1, end_offset=log.log_end_offset)
        return any(header.crc == uploaded.crc for _, header in batches(on_disk))

    async def find_unlisted(self, old: RemoteLogRecord, history_end: int) -> tuple[int, ObjectFooter] | None:
        """Returns the generation and the footer of the object to adopt, or None if there is none.

        An object that a later one has replaced or left out is never chosen, because a sweep deletes it. The later one
        is returned, although it does not match the log, if it has records that the disk lacks, or has replaced objects
        of `old`.
        """
        passed_over: list[tuple[int, ObjectFooter]] = []  # objects that do not match the log, and are not needed
        replacing: list[tuple[int, ObjectFooter]] = []  # the others that do not match it
        for name, listed in self._stored:
            if name.generation <= old.generation or (old.is_tiered and name.end_offset < old.end_offset):
                continue
            later = (footer for generation, footer in passed_over if generation > name.generation)
            if any(_leaves_out(footer, name, listed) for footer in later):
                continue
            if any(generation > name.generation for generation, _ in replacing):
                break
            try:
                footer = await read_unlisted_footer(self._bucket, listed)
            except UnreadableObjectError:
                continue
            if await self.matches_log(footer.entry, history_end):
                return name.generation, footer
            replaces_backup = not old.is_tiered and name.base_offset < old.end_offset
            if replaces_backup or self.has_history_below(history_end, footer, old):
                replacing.append((name.generation, footer))
            elif name.base_offset >= history_end or not (footer.is_tiered or old.is_tiered):
                passed_over.append((name.generation, footer))
        # Of several attempts at one generation, only that of the last leader can have been committed.
        return max(replacing, key=_last_leader_epoch, default=None)

    @staticmethod
    def has_history_below(offset: int, footer: ObjectFooter, old: RemoteLogRecord) -> bool:
        """Returns True if a tiered object reaches across an offset, and has records below it that are not deleted."""
        start = max(footer.entry.base_offset, footer.start_offset, old.start_offset)
        return footer.is_tiered and start < offset < end_of(footer.entry)


def _leaves_out(footer: ObjectFooter, name: Name, listed: Listed) -> bool:
    """Returns True if the footer names other objects for these offsets."""
    named = [*footer.earlier, footer.entry]
    return named[0].base_offset < name.end_offset and all(entry.key != listed.key for entry in named)


def _stored_from(names: Iterable[Name], end_offset: int) -> int:
    """Returns the lowest offset from which these objects reach `end_offset` without a gap."""
    offset = end_offset
    for name in sorted(names, key=lambda name: name.end_offset, reverse=True):
        if name.base_offset < offset <= name.end_offset:
            offset = name.base_offset
    return offset


def _last_leader_epoch(candidate: tuple[int, ObjectFooter]) -> int:
    _, footer = candidate
    return footer.entry.blocks[-1].leader_epoch


def _upload_order(candidate: tuple[Name, Listed]) -> tuple[int, int]:
    name, _ = candidate
    return name.generation, name.end_offset
