"""The console's web server."""

import socket
from typing import override

import uvicorn

from .visitors import Visitors


class Server(uvicorn.Server):
    """Ends the visitors' requests before it stops. Uvicorn would cancel them later, and print a traceback for each."""

    def __init__(self, config: uvicorn.Config, visitors: Visitors) -> None:
        super().__init__(config)
        self._visitors = visitors

    @override
    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        await self._visitors.end_visits()
        await super().shutdown(sockets)
