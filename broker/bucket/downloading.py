"""How a read says that it needs something from the bucket first, and for whom."""

import asyncio
from typing import Final, NamedTuple


class Requester(NamedTuple):
    """The client against whose memory and quota a download counts."""

    owner: str  # see `ClientIdentity.owner`
    user: str
    client_id: str


BROKER: Final = Requester("", "", "")
"""The broker's own reads have one share of the memory between them, and no quota."""


class Downloading(Exception):
    """Aborts a read. Repeat it when `task` is done, and do not cancel that: others may wait for it too."""

    def __init__(self, task: asyncio.Task[None]) -> None:
        super().__init__()
        self.task = task
