"""What the logs of one directory share. None of these parts knows a `PartitionLog`."""

from typing import NamedTuple

from .checkpoints.checkpointer import Checkpointer
from .storage.disk_gauge import DiskGauge
from .storage.log_events import LogEvents
from .storage.run_marker import RunMarker
from .syncer import Syncer


class DirectoryParts(NamedTuple):
    """See `PartitionLog.join_directory`."""

    gauge: DiskGauge
    syncer: Syncer
    events: LogEvents
    checkpointer: Checkpointer | None = None
    run_marker: RunMarker | None = None
