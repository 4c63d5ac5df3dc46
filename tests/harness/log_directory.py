"""Stand-ins for the directory and the replica of a log, for tests that have none."""

from collections.abc import Callable
from types import SimpleNamespace

from klamm.broker.log.directory_parts import DirectoryParts
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.syncer import Syncer

type OnLog = Callable[[PartitionLog], None]


def _ignore(_: PartitionLog) -> None:
    pass


def listen(
    log: PartitionLog,
    *,
    write_checkpoints: OnLog = _ignore,
    lower_checkpoints: OnLog = _ignore,
    sync_wanted: OnLog = _ignore,
) -> None:
    """Puts a log into a directory that does only what these functions do."""
    syncer = Syncer(log.storage.threads)
    syncer.sync = lambda *_: sync_wanted(log)
    checkpointer = SimpleNamespace(
        write_now=lambda _: write_checkpoints(log),
        lower=lambda _: lower_checkpoints(log),
        prepare_truncation=lambda *_, **__: False,
    )
    log.join_directory(DirectoryParts(log.disk, syncer, log.storage.events, checkpointer))
