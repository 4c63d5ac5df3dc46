"""The interface through which the share partitions of a broker use their share partition manager."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Coroutine
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from ...cluster.clock import Clock
    from ...cluster.group_settings import GroupSettings
    from ...proto.identifiers import TopicIdPartition
    from ..coordination.metadata_refresh import MetadataRefresh
    from ..coordination.state_topic import Submit
    from ..peers.forwarder import Forwarder
    from ..replication.replica_manager import ReplicaManager
    from .cut_batches import CutBatches
    from .delivery import AcknowledgeType
    from .state_writer import StateWriter
    from .stored_state import StateStore


class WritesDeadLetters(Protocol):
    """A share partition, as the others of its broker see it."""

    @property
    def group_id(self) -> str: ...

    @property
    def name(self) -> TopicIdPartition: ...

    @property
    def dead_letter_problem(self) -> str: ...


class ManagerParts(Protocol):
    """`SharePartitionManager` implements it."""

    replicas: ReplicaManager
    store: StateStore
    forwarder: Forwarder
    submit: Submit
    metadata_refresh: MetadataRefresh
    settings: Callable[[str], GroupSettings]
    clock: Clock
    writer: StateWriter
    cut_batches: CutBatches
    acknowledged: Counter[AcknowledgeType]
    expired_locks: int

    @property
    def partitions(self) -> Collection[WritesDeadLetters]: ...

    def forget(self, group_id: str, name: TopicIdPartition) -> None: ...

    def report_dropped(self, group_id: str, partition: str, count: int) -> None: ...

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]: ...
