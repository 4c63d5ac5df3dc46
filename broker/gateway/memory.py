"""The memory that the responses to one connection may take. It is the same budget as for Fetch.

A stored batch says little about it: 64 KiB can be a compressed record of 64 MiB. So a leader sends no record of more
than `RESPONSE_BYTES` at once. It names its size, and is asked again when that much memory is free.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final, Protocol

RESPONSE_BYTES: Final = 1024 * 1024
"""Generated stubs refuse a response of more than 4 MiB unless they are told otherwise. Headers grow when they are
decoded, but never fourfold."""


class Memory(Protocol):
    """See `rpc.client_memory.GrpcConnection`."""

    user: str
    is_expelled: bool

    @property
    def is_full(self) -> bool: ...

    async def until_free(self, size_bytes: int) -> None: ...

    def reserve(self, size_bytes: int) -> Callable[[], None]: ...

    def hold(self, size_bytes: int) -> Callable[[], None]: ...


@asynccontextmanager
async def reserved(memory: Memory, size_bytes: int) -> AsyncIterator[None]:
    """Waits for memory, and counts a response before it is there."""
    await memory.until_free(size_bytes)
    release = memory.reserve(size_bytes)
    try:
        yield
    finally:
        release()
