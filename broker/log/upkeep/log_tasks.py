"""Starts the background tasks that write to a single log."""

import asyncio
from collections.abc import Coroutine
from typing import Any

from ....base.background import start_task
from ..partition_log import PartitionLog


def start_log_task(log: PartitionLog, work: Coroutine[Any, Any, None], *, name: str) -> asyncio.Task[None]:
    """Runs `work` once. After an unexpected error, nobody knows what is on the disk, so this log fails (rule 27)."""

    def fail_log(error: Exception) -> None:
        if not log.closed and log.failure is None:
            log.storage.fail(f"the task {name} has met an unexpected {type(error).__name__}")

    return start_task(work, name=name, subject=log.topic_partition, on_failure=fail_log)
