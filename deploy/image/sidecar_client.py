"""The node's side of the conversation with the sidecar of its pod (sidecar.py)."""

import asyncio
import logging
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import Final

from ...node.monitoring.metrics import Family
from .sidecar import BEFORE_FORMATTING, BEFORE_VOTING, GO_AHEAD

logger = logging.getLogger(__name__)

_PAUSE_S: Final = 1.0


class SidecarClient:
    """Asks the sidecar whether the controller may start, and tells /readyz why it is waiting."""

    def __init__(self, socket: Path) -> None:
        self._socket = socket
        self._reason = "the controller has no data, and waits for all other controllers to say whether it is new"

    async def may_format(self) -> bool:
        """Returns True if the controller has never been formatted. It pauses before it returns False."""
        return await self._ask(BEFORE_FORMATTING)

    async def record_formatted(self) -> None:
        """Returns once Kubernetes has stored that the controller is formatted."""
        while not await self._ask(BEFORE_VOTING):
            pass

    def not_ready(self) -> str:
        """Returns the latest reason to wait."""
        return self._reason

    def metrics(self) -> Iterable[Family]:
        """Returns nothing, because the node has not started."""
        return ()

    async def _ask(self, request: str) -> bool:
        try:
            reader, writer = await asyncio.open_unix_connection(str(self._socket))
            with closing(writer):
                writer.write(f"{request}\n".encode())
                response = (await reader.read()).decode() or "The container sidecar has failed; see its log"
        except OSError as error:
            response = f"Waiting for the container sidecar: {error}"
        if response == GO_AHEAD:
            return True
        if response != self._reason:
            logger.warning("%s", response)
            self._reason = response
        await asyncio.sleep(_PAUSE_S)
        return False
