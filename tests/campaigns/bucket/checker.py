"""Adds the bucket to the checks of the history: it is one more replica, and it has only the objects that are listed."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Final

from klamm.broker.bucket.object_list import ObjectList
from klamm.broker.bucket.objects import LOGS, Name, blocks_of
from klamm.broker.bucket.round_objects import restore_point_names, restore_point_of_tail
from klamm.broker.bucket.store import BucketError
from klamm.broker.membership.metadata_store import read_newest_copy
from klamm.deploy.machine.errors import WaitTimeoutError
from klamm.node.process.file_system import RealFileSystem
from klamm.proto.bucket_pb2 import RemoteLogRecord
from klamm.proto.identifiers import TopicId, TopicIdPartition

from campaigns.clients.checker import HistoryChecker
from campaigns.clients.disks import log_entries
from campaigns.clients.workload import ALL_PARTITIONS
from campaigns.history.history import Entry, LogEntry, ReplicaLog
from campaigns.workload import say

BUCKET_ID: Final = 0
"""In the history, the bucket is the broker with this id."""
_SWEEP_SECONDS_MAX: Final = 90.0


class BucketChecker(HistoryChecker):
    def before_stop(self) -> None:
        super().before_stop()
        say("waiting until the bucket has no orphan")
        orphans = ["the bucket was not listed"]

        def has_none() -> bool:
            nonlocal orphans
            with suppress(BucketError):  # a list was replaced while it was read
                orphans = asyncio.run(self._orphans())
            return not orphans

        try:
            self.cluster.wait_until(has_none, timeout_s=_SWEEP_SECONDS_MAX, what="the sweep", poll_s=3.0)
        except WaitTimeoutError:
            self.report.problems.append(f"{len(orphans)} orphans, such as {', '.join(orphans[:5])}")

    def _records(self) -> dict[TopicIdPartition, tuple[str, RemoteLogRecord]]:
        """Returns what the newest metadata say about the bucket, with the names of the topics."""
        copy = read_newest_copy(RealFileSystem(), [str(each.data_folder) for each in self.cluster.first_brokers])
        assert copy is not None, "no broker has a copy of the metadata"
        names = {each.topic.topic_id: each.topic.name for each in copy.records if each.HasField("topic")}
        records = [each.remote_log for each in copy.records if each.HasField("remote_log")]
        return {TopicIdPartition(TopicId(bytes=it.topic_id), it.partition): (names[it.topic_id], it) for it in records}

    async def _orphans(self) -> list[str]:
        """An object of a later generation is no orphan yet, because its commit may still come."""
        store, records = self.cluster.s3_server.store(), self._records()
        lists = [await ObjectList.load(store, record) for _, record in records.values()]
        listed = {each.key for found in lists for each in found.objects}
        stored = {each.key async for each in store.list("")}
        self.report.counts["objects"] = len(stored)
        *old_restore_points, newest = restore_point_names(
            stored
        )  # with no retention of backups, it needs no earlier one
        orphans = [f"{key} (listed, but missing)" for key in listed - stored] + [
            each.key for each in old_restore_points
        ]
        for key in stored - listed:
            if (number := restore_point_of_tail(key)) is not None:
                orphans += [key] if number < newest.number else []
            elif f"/{LOGS}" in key:
                name = Name.of(key)
                if not (name and name.partition in records and name.generation > records[name.partition][1].generation):
                    orphans.append(key)
        return orphans

    def _replicas_on_disk(self) -> Iterator[Entry]:
        """Each replica begins with the batches that only the bucket has."""
        records = {(topic, key.partition): record for key, (topic, record) in self._records().items()}
        in_bucket: dict[int, tuple[LogEntry, ...]] = {}
        for log in super()._replicas_on_disk():
            if not isinstance(log, ReplicaLog):
                yield log
                continue
            if log.partition not in in_bucket:
                entries = asyncio.run(self._read(records[ALL_PARTITIONS[log.partition]]))
                in_bucket[log.partition], end = entries, entries[-1].last_offset if entries else -1
                rest = (each for each in log.entries if each.base_offset > end)
                yield replace(log, broker=BUCKET_ID, entries=(*entries, *rest))
            start = log.entries[0].base_offset if log.entries else float("inf")
            older = [each for each in in_bucket[log.partition] if each.base_offset < start]
            self.report.counts["batches that a disk has dropped"] += len(older)
            yield replace(log, entries=(*older, *log.entries))
        if not self.report.counts["batches that a disk has dropped"]:
            self.report.problems.append("no record has left the disks")

    async def _read(self, record: RemoteLogRecord) -> tuple[LogEntry, ...]:
        store, entries = self.cluster.s3_server.store(), list[LogEntry]()
        for each in (await ObjectList.load(store, record)).objects:
            data = await store.get(each.key)
            for block in blocks_of(each):
                block.check(data[block.position : block.position + block.size_bytes])
                log_entries(data[block.position : block.position + block.records_bytes], each.key, entries)
        return tuple(entries)
