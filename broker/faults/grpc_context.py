"""A replacement for gRPC's context, for service methods whose work may outlast the call."""

from collections.abc import Callable
from typing import Any, NoReturn, Self

import grpc

from ...proto.errors import ERROR_CODE_KEY, ErrorCode
from ...transport.ended_calls import on_call_end
from ..rpc.errors import Context, ending_with


class EndedCall(Exception):
    """A method has ended its call with an error, in place of a response."""

    def __init__(self, status: grpc.StatusCode, message: str, metadata: tuple[tuple[str, str], ...]) -> None:
        super().__init__(message)
        self.status = status
        self.message = message
        self.metadata = metadata

    @classmethod
    def of(cls, error: ErrorCode) -> Self:
        return cls(*ending_with(error))

    @property
    def error(self) -> ErrorCode:
        """Without a number, clients take it for a broken connection."""
        return ErrorCode.of(int(dict(self.metadata).get(ERROR_CODE_KEY, ErrorCode.NETWORK_EXCEPTION)))


class DetachedContext:
    """Has the methods of gRPC's context that the service uses. They still work when the client has left."""

    def __init__(self, context: Context) -> None:
        self._peer = context.peer()
        self._metadata = context.invocation_metadata()
        self._auth_context = context.auth_context()
        self._callbacks: list[Callable[[Any], object]] | None = []  # None: the call has ended
        on_call_end(context, self._end)

    def peer(self) -> str:
        return self._peer

    def invocation_metadata(self) -> Any:
        return self._metadata

    def auth_context(self) -> Any:
        return self._auth_context

    async def abort(self, status: grpc.StatusCode, message: str, metadata: tuple[tuple[str, str], ...]) -> NoReturn:
        raise EndedCall(status, message, metadata)

    def add_done_callback(self, callback: Callable[[Any], object]) -> None:
        if self._callbacks is None:
            callback(self)
        else:
            self._callbacks.append(callback)

    def _end(self, _: object) -> None:
        callbacks = self._callbacks or []
        self._callbacks = None
        for callback in callbacks:
            callback(self)
