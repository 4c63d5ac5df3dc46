"""Keeps two harmless errors of gRPC's poller out of the logs of programs that have several event loops.

grpc.aio has one poller for the whole process. For each completed operation it queues an event and writes one byte to a
socket that all loops watch. Whichever loop wakes first reads a byte and hands the queued events to their loops
(`PollerCompletionQueue._handle_events`). That function raises an error, in a loop that has nothing to do with it, if

* an event belongs to a loop that is closed: RuntimeError, "Event loop is closed". A tidy program cannot avoid this,
  because `Channel.close` of grpcio 1.86.1 cancels calls without waiting for their events;
* another loop has read the byte first: BlockingIOError. Newer versions of grpcio catch this one.

Nothing is lost. Nobody waits on a closed loop, and each event that is still queued has its own byte, which wakes a loop
again. So only the report is dropped. Wrapping the function instead would mean patching gRPC's private names.
"""

import asyncio
import logging
import traceback
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

_POLLER_FUNCTION: Final = "PollerCompletionQueue._handle_events"


def ignore_harmless_poller_errors(loop: asyncio.AbstractEventLoop) -> None:
    """Drops these errors from asyncio's log, and from the exception handler of `loop` if it has one.

    The log is filtered for all loops, because the error can be raised in one that no client of Klamm has ever used.
    Calling this again changes nothing.
    """
    logging.getLogger("asyncio").addFilter(_is_worth_logging)
    handler = loop.get_exception_handler()
    if handler is not None and not isinstance(handler, _FilteredHandler):
        loop.set_exception_handler(_FilteredHandler(handler))


def is_harmless_poller_error(error: BaseException | None) -> bool:
    """Returns True for the two errors that the module's docstring describes.

    The same errors from any other code are not harmless.
    """
    is_closed_loop = isinstance(error, RuntimeError) and str(error) == "Event loop is closed"
    if error is None or not (is_closed_loop or isinstance(error, BlockingIOError)):
        return False
    return any(frame.f_code.co_name.endswith(_POLLER_FUNCTION) for frame, _ in traceback.walk_tb(error.__traceback__))


def _is_worth_logging(record: logging.LogRecord) -> bool:
    return not (record.exc_info and is_harmless_poller_error(record.exc_info[1]))


@dataclass(frozen=True, slots=True)
class _FilteredHandler:
    """A program's own exception handler, which does not get the harmless errors. anyio's would fail a test for them."""

    handler: Callable[[asyncio.AbstractEventLoop, dict[str, Any]], object]

    def __call__(self, loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        if not is_harmless_poller_error(context.get("exception")):
            self.handler(loop, context)
