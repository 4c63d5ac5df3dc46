"""Compares the replicas of a topic in the background, so that a page can show the progress and then the result."""

import asyncio
from collections.abc import Mapping
from typing import Any, Final

from ..base.background import start_task
from ..operations.verify.cluster import Progress, verify
from ..operations.verify.findings import Verification
from ..proto.errors import KafkaError
from ..transport.cancellation import end_tasks


class Verifier:
    """Runs one verification at a time, and keeps the last one."""

    def __init__(self, settings: Mapping[str, Any]) -> None:
        """Prepares the verifier, with the client's `settings`."""
        self._settings: Final = settings
        self._task: asyncio.Task[None] | None = None
        self.topic: str | None = None
        self.progress = Progress(0.0, 0, 0)
        self.result: Verification | None = None
        self.error = ""

    @property
    def is_running(self) -> bool:
        return self._task is not None and not self._task.done()

    def start(self, topic: str) -> None:
        """Starts a verification of a topic's replicas.

        :raises ValueError: one is running
        """
        if self.is_running:
            raise ValueError(f"the replicas of {self.topic} are being compared; wait until that is done")
        self.topic = topic
        self.progress = Progress(0.0, 0, 0)
        self.result = None
        self.error = ""
        self._task = start_task(self._run(topic), name="verify-topic", on_failure=self._failed)

    async def stop(self) -> None:
        """Ends a verification that is running."""
        await end_tasks(self._task)

    def _failed(self, error: Exception) -> None:
        self.error = f"The comparison has met an unexpected {type(error).__name__}. See the console's log."

    async def _run(self, topic: str) -> None:
        try:
            self.result = await verify([topic], self._note, **self._settings)
        except KafkaError as error:
            self.error = str(error)

    def _note(self, progress: Progress) -> None:
        self.progress = progress
