"""Opens and closes the cores of producers, also if the program drops a producer, ends, or forks without closing it."""

import asyncio
import logging
import weakref
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from ...base.background import start_task
from ...proto.errors import IllegalStateError, KafkaError, KafkaTimeoutError
from ..network.closing import to_completion
from ..network.loop_thread import LoopThread
from ..process import Hooks, Part, note_client, register
from ..results import accounts
from ..results.owners import Opener
from ..results.watch import abandon, sources
from .config import ProducerConfig
from .producer_core import ProducerCore

logger = logging.getLogger(__name__)

_QUIET_EXIT_S: Final = 2.0
"""How long a producer that was never closed sends its remaining records at exit before it says that it waits."""
_ABORT_S_MAX: Final = 5.0
"""How long close() tries to abort an open transaction. After that, the brokers do it when the transaction times out."""
_CLOSED_EARLY: Final = "the producer was closed before the record was acknowledged; it may or may not have been written"


class _OpenCore(NamedTuple):
    thread: LoopThread | None  # None for an AsyncProducer
    finalizer: "weakref.finalize[..., object]"  # noqa: UP037 - only its stub is generic


_open: Final[dict[ProducerCore, _OpenCore]] = {}
_closing: Final[dict[ProducerCore, asyncio.Task[None]]] = {}  # an event loop does not keep its tasks alive
_inherited: Final[list[ProducerCore]] = []  # to free their channels, gRPC would wait for a thread of the parent


def open_core(
    producer: object, config: ProducerConfig, opener: Opener, thread: LoopThread | None = None
) -> ProducerCore:
    """Returns a new core on the running loop. If `producer` is freed, the core sends its records and closes."""
    for stranded in list(_open):
        if stranded.loop.is_closed():
            _give_up(stranded)
    core = ProducerCore(config, opener, is_async=thread is None)
    finalizer = weakref.finalize(producer, _close_soon, core)
    finalizer.atexit = False
    _open[core] = _OpenCore(thread, finalizer)
    sources[core] = None
    note_client()
    if thread is not None:
        thread.waits_for(core.lock)
        thread.waits_for(accounts.lock)
    return core


async def close_core(core: ProducerCore, timeout_s: float | None) -> bool:
    """Flushes for up to `timeout_s`, or aborts the open transaction, and closes the connections.

    Returns True if the program must be told of a failed record, apart from those that the timeout has interrupted.
    """
    core.refuse()
    try:
        if core.transactions is not None:
            abort_s = _ABORT_S_MAX if timeout_s is None else min(max(0.0, timeout_s), _ABORT_S_MAX)
            await core.transactions.close(abort_s * 1000)
        elif timeout_s is None or timeout_s > 0:
            await flush_core(core, timeout_s)
    except KafkaTimeoutError:
        logger.warning("producer_closed_with_records_under_way timeout_s=%s", timeout_s)
    finally:
        has_unreported = core.reports_failures and core.ledger.has_unreported
        await to_completion(_disconnect(core))
    return has_unreported


async def _disconnect(core: ProducerCore) -> None:
    await core.close(IllegalStateError(_CLOSED_EARLY))
    _forget(core)


async def flush_core(core: ProducerCore, timeout_s: float | None) -> None:
    """Sends all records now, and waits for their results.

    :raises KafkaTimeoutError: that took too long
    """
    try:
        async with asyncio.timeout(timeout_s):
            await core.flushed()
            await core.answered()
    except TimeoutError:
        raise KafkaTimeoutError(f"flush: some records were not acknowledged within {timeout_s} s") from None


def _close_soon(core: ProducerCore) -> None:
    """Starts to close the core of a producer that was freed. That can happen in any thread, so this must not wait."""

    async def close() -> None:
        await close_core(core, None)

    def begin() -> None:
        _closing[core] = start_task(close(), name="close-producer")

    core.cluster.channels.user.is_closing = True
    with suppress(RuntimeError):  # the loop is closed, so the core is left to `_give_up`
        core.loop.call_soon_threadsafe(begin)


def _give_up(core: ProducerCore) -> None:
    """Reports the records of a core whose event loop will not run again."""
    abandon(core)
    _forget(core)
    core.failures.end_log_interval()
    count = core.unfinished_record_count()
    if count:
        logger.warning("producer_not_closed records=%d: they may be lost; close it before its event loop ends", count)


def _forget(core: ProducerCore) -> None:
    _closing.pop(core, None)
    sources.pop(core, None)
    entry = _open.pop(core, None)
    if entry is not None:
        entry.finalizer.detach()
        if entry.thread is not None:
            entry.thread.forget(core.lock)


def _finish_all(*, closes: bool = True) -> None:
    """Sends the remaining records of all producers, because the process ends."""
    is_interrupted = False
    for core, (thread, _) in _open.copy().items():
        if thread is None:
            _give_up(core)
            continue
        try:
            try:
                if not is_interrupted and not (closes and core.transactions is not None):
                    _wait_for_records(core, thread)
            except KeyboardInterrupt:
                is_interrupted = True
            if closes:
                abort_s = 0 if core.transactions is None else _QUIET_EXIT_S
                thread.run(close_core(core, abort_s), 2 * _QUIET_EXIT_S)
        except KafkaError as error:
            logger.warning("producer_failed_at_exit error=%s", error)


def _wait_for_records(core: ProducerCore, thread: LoopThread) -> None:
    """Waits until each record is acknowledged or has reached its delivery timeout."""
    # The limits of `run` only apply if a callback blocks the event loop.
    if thread.run(_is_flushed_within(core, _QUIET_EXIT_S), 2 * _QUIET_EXIT_S):
        return
    timeout_s = core.config.delivery_timeout_ms / 1000
    logger.warning(
        "producer_not_closed records=%d: waiting up to %g seconds for them to be stored; Ctrl-C ends the wait",
        core.unfinished_record_count(),
        timeout_s,
    )
    thread.run(_is_flushed_within(core, timeout_s), timeout_s + _QUIET_EXIT_S)


async def _is_flushed_within(core: ProducerCore, timeout_s: float) -> bool:
    try:
        await flush_core(core, timeout_s)
    except KafkaTimeoutError:
        return False
    return True


def _forget_after_fork() -> None:
    for core in list(_open):
        _inherited.append(core)
        _forget(core)
        core.forget_after_fork()


# At the end of a child, the producers stay open, because its other threads may still send.
_flush_all = partial(_finish_all, closes=False)
register(Part.PRODUCERS, Hooks(in_child=_forget_after_fork, at_exit=_finish_all, at_end_of_child=_flush_all))
