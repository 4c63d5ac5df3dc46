"""Reads the transactional ids in one partition of __transaction_state. Pure."""

import logging
from collections.abc import Iterator
from dataclasses import replace
from typing import override

from ...proto.kafka_types import WireError
from ..coordination.replay import LogRecord, Replay
from .metadata import TransactionMetadata
from .records import parse_metadata, parse_transactional_id

logger = logging.getLogger(__name__)


class TransactionReplay(Replay):
    """After `finish`, `found` has the last state of each transactional id.

    Most records were followed by others of the same id, so only the last one of each is parsed. One that cannot be read
    is logged and skipped; a newer version may have left it (KIP-915).
    """

    def __init__(self, name: str, lossy_leader_epoch: int = 0) -> None:
        """Begins a replay.

        `name` is that of the partition, for log lines. For `lossy_leader_epoch`, see `PartitionImage`.
        """
        self._name = name
        self._lossy_leader_epoch = lossy_leader_epoch
        self._last: dict[bytes, LogRecord] = {}
        self._skipped_count = 0
        self.found: dict[str, TransactionMetadata] = {}

    @override
    def __str__(self) -> str:
        return f"skipped={self._skipped_count}"

    @override
    def replay(self, record: LogRecord) -> None:
        if record.value is None:
            self._last.pop(record.key, None)
        else:
            self._last[record.key] = record

    @override
    def finish(self) -> Iterator[None]:
        for record in self._last.values():
            try:
                self._read(record)
            except WireError as error:
                self._skip(record, str(error))
            yield
        self._last.clear()

    def _read(self, record: LogRecord) -> None:
        assert record.value is not None
        transactional_id = parse_transactional_id(record.key)
        metadata = None if transactional_id is None else parse_metadata(record.value)
        if transactional_id is None or metadata is None:
            self._skip(record, "of a version that is not known here")
        elif record.leader_epoch < self._lossy_leader_epoch:
            self.found[transactional_id] = replace(metadata, may_lack_epochs=True)
        else:
            self.found[transactional_id] = metadata

    def _skip(self, record: LogRecord, why: str) -> None:
        self._skipped_count += 1
        logger.warning("transaction_record_skipped partition=%s offset=%d reason=%s", self._name, record.offset, why)
