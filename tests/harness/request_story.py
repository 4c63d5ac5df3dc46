"""Writes the requests of a test as a story, one after another, for the rules of the warnings about clients."""

import zlib
from collections.abc import Sequence
from typing import Any, Self

from klamm.faults.seen_request import SeenPartition, SeenRequest
from klamm.testing.client_warnings.history import BrokerFinding, Circumstances
from klamm.testing.client_warnings.rules import find_warnings

LIBRDKAFKA = "confluent-kafka-python 2.16.2-rdkafka-2.16.0"


class Story:
    """Request n begins at second n, and takes half a second. Further arguments are fields of `SeenRequest`."""

    def __init__(self, client: str = "shop", library: str = LIBRDKAFKA) -> None:
        self._usual = {"client": client, "library": library, "broker": 1, "connection": 1, "version": 1}
        self.requests: list[SeenRequest] = []
        self._log_end = 0

    def add(self, api: str, *partitions: SeenPartition, takes: float = 0.5, **fields: Any) -> Self:
        began = len(self.requests) + 1
        answered = began + takes if fields.get("outcome", "answered") == "answered" else None
        given: dict[str, Any] = {**self._usual, **fields}
        self.requests.append(SeenRequest(began=began, answered=answered, api=api, partitions=partitions, **given))
        return self

    def produce(
        self,
        *records: int,
        topic: str = "invoices",
        partition: int = 0,
        keys: Sequence[bytes] = (),
        partition_count: int = 3,
        producer_id: int | None = None,
        created: float | None = None,
        **fields: Any,
    ) -> Self:
        """A record is a number. The same number again is a retry."""
        is_stored = not fields.get("error") and fields.get("outcome") != "request_lost"
        batch = SeenPartition(
            topic=topic,
            partition=partition,
            offset=self._log_end if is_stored else None,
            records=len(records),
            producer_id=producer_id,
            checksum=hash(records),
            record_hashes=records,
            key_hashes=tuple(map(zlib.crc32, keys)),
            partition_count=partition_count,
            created=created,
        )
        self._log_end += len(records) * is_stored
        return self.add("Produce", batch, **{"acks": -1, **fields})

    def fetch(
        self, first: int, end: int, partition: int = 0, topic: str = "orders", marker: bool = False, **fields: Any
    ) -> Self:
        seen = SeenPartition(
            topic=topic, partition=partition, offset=first, records=end - first, ends_with_marker=marker
        )
        return self.add("Fetch", seen, **fields)

    def commit(self, *offsets: int, partition: int = 0, **fields: Any) -> Self:
        """One request for each offset."""
        for offset in offsets:
            seen = SeenPartition(topic="orders", partition=partition, offset=offset)
            self.add("OffsetCommit", seen, **{"group": "billing", "member_id": "a", **fields})
        return self

    def commit_in_transaction(self, offset: int) -> Self:
        seen = SeenPartition(topic="orders", partition=0, offset=offset)
        return self.add("TxnOffsetCommit", seen, group="billing", transactional_id="t").end(True)

    def join(self, **fields: Any) -> Self:
        given = {"group": "billing", "member_id": "a", **fields}
        return self.add("JoinGroup", **given).add("SyncGroup", **given)

    def committed(self, offset: int | None, **fields: Any) -> Self:
        """The client asks for the group's offset, and gets this."""
        seen = SeenPartition(topic="orders", partition=0, offset=offset)
        return self.add("OffsetFetch", seen, **{"group": "billing", **fields})

    def look_up(self, timestamp: int, offset: int, log_start: int = 0) -> Self:
        seen = SeenPartition(
            topic="orders", partition=0, offset=offset, timestamp=timestamp, log_start_offset=log_start
        )
        return self.add("ListOffsets", seen)

    def end(self, commits: bool, **fields: Any) -> Self:
        return self.add("EndTxn", transactional_id="t", committed=commits, **fields)

    def kinds(self, *findings: BrokerFinding, closed: bool = False, last_signal: float = 0) -> list[str]:
        """The kinds of its warnings. With `closed`, all connections have ended."""
        ended = frozenset((each.broker, each.connection) for each in self.requests if closed)
        return [each.kind for each in find_warnings(self.requests, Circumstances(findings, ended, last_signal))]
