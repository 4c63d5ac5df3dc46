"""Keeps track of the active controller, for all parts of a broker that talk to it.

The heartbeats, the metadata stream and the commands all take their controller from here, and report back when it fails
or is silent. The first report starts a search (`controller_search.py`), and all of them move to its result together.

    from       to         when
    searching  found      the search finds an active controller
    found      searching  `report_failure`: a stream broke, or the controller says that it is not active
    found      suspected  `suspect`: a response is overdue. A search runs, but the streams stay open
    suspected  searching  `report_failure`
    suspected  found      the search finds the same controller again, or one with a newer epoch

During a search, the metadata may come from a standby (`standby_choice.py`).
"""

import asyncio
import logging
from collections.abc import Callable, Coroutine
from dataclasses import replace
from functools import partial
from typing import Any, Final

from ...base.background import keep_running, start_awaited
from ...proto.controller_pb2 import DescribeQuorumResponse
from ...proto.errors import ErrorCode, NodeNotReadyError, RetriableError
from ...transport.cancellation import end_tasks
from .controller_link import ControllerLink
from .controller_probes import PROBE_TIMEOUT_MS
from .controller_search import ActiveController, ControllerSearch
from .known_controllers import KnownControllers
from .standby_choice import Standby, StandbyChoice

logger = logging.getLogger(__name__)


CONTROLLERS_BEHIND: Final = "the controllers lack metadata that a broker has seen; stop them, and run `klamm recover`"

type MetadataSource = ActiveController | Standby


class ControllerReplacedError(RetriableError):
    """The broker has stopped using this controller, or this connection to it."""

    error_code = ErrorCode.NOT_CONTROLLER


class ControllerTracker:
    """Knows the active controller, and searches for the next one when it fails. Use it from one event loop."""

    def __init__(self, known: KnownControllers, *, on_behind: Callable[[], None] = lambda: None) -> None:
        """Creates the tracker. `on_behind` is called whenever `behind` changes from None to a link."""
        self.known: Final = known
        self.controller_epoch = 0
        """The highest epoch of an active controller that was found, or 0 before the first."""
        self.behind: ControllerLink | None = None
        """A controller that lacks metadata which a broker has seen (rule 43). None again once one is active."""
        self._on_behind = on_behind
        self._active: ActiveController | None = None
        self._standby: Standby | None = None  # the source of the metadata; set only during a search
        self._standby_choice = StandbyChoice()
        self._changed = asyncio.Event()  # wakes the tasks that wait for `_active` or `_standby` to change
        self._search: asyncio.Task[None] | None = None
        self._is_stopped = False

    @property
    def current(self) -> ActiveController | None:
        """The active controller, even if it is suspected. None if the broker knows of none."""
        return self._active

    @property
    def is_searching(self) -> bool:
        """True while a search runs."""
        return self._search is not None and not self._search.done()

    async def active(self, *, timeout_ms: int | None = None) -> ActiveController:
        """Returns the active controller. Waits for one if there is none.

        :raises NodeNotReadyError: none was found in time
        """
        try:
            async with asyncio.timeout(None if timeout_ms is None else timeout_ms / 1000):
                while self._active is None:
                    self._start_search()
                    await self._changed.wait()
                return self._active
        except TimeoutError:
            addresses = ", ".join(self.known.addresses())
            raise NodeNotReadyError(f"no active controller found within {timeout_ms} ms ({addresses})") from None

    async def metadata_source(self) -> MetadataSource:
        """Returns the controller from which to read the metadata. Waits for one if there is none."""
        while (source := self._source()) is None:
            self._start_search()
            await self._changed.wait()
        return source

    async def while_active[T](self, active: ActiveController, work: Coroutine[Any, Any, T]) -> T:
        """Runs `work` and returns its result. Cancels it as soon as the broker stops using `active`.

        :raises ControllerReplacedError: the work was cancelled
        """
        return await self._while_in_use(lambda: self._active, active, work)

    async def while_source[T](self, source: MetadataSource, work: Coroutine[Any, Any, T]) -> T:
        """Runs `work` like `while_active`, as long as `source` is the controller from which to read the metadata."""
        return await self._while_in_use(self._source, source, work)

    def report_failure(self, active: ActiveController, reason: str) -> None:
        """Stops using `active`, which has failed or said that it is not active, and searches for the next one."""
        if self._active is not active or self._is_stopped:
            return
        logger.info(
            "controller_lost controller=%d epoch=%d address=%s reason=%s",
            active.controller_id,
            active.controller_epoch,
            active.link.address,
            reason,
        )
        self._active = None
        self._standby_choice.forget_moves()
        self._wake()
        self._start_search()

    def source_failed(self, source: MetadataSource, reason: str) -> None:
        """Stops using a controller whose metadata stream has failed."""
        if isinstance(source, ActiveController):
            self.report_failure(source, reason)
        elif self._standby is source:
            self._use_standby(None)

    def search_again(self, reason: str) -> None:
        """Stops using the active controller. Call this if a change of `known.seen` may have made it unacceptable."""
        if self._active is not None:
            self.report_failure(self._active, reason)

    def suspect(self, active: ActiveController) -> None:
        """Starts a search because a response of `active` is overdue, but keeps using it.

        The controller may only be busy, and closing its streams would make that worse. They stay open unless another
        controller has become active, or this one responds sooner on a new connection.
        """
        if self._active is active:
            active.link.suspect()
            self._start_search()

    async def probe(self, link: ControllerLink) -> DescribeQuorumResponse | None:
        """Asks a controller which one is active. Returns None if it does not respond, or is of another cluster."""
        accept = partial(self._accept_connection, link)
        response = await link.ask_or_reconnect(self.known.describe_request(), PROBE_TIMEOUT_MS, accept)
        return self.check_response(link, response)

    def check_response(
        self, link: ControllerLink, response: DescribeQuorumResponse | None
    ) -> DescribeQuorumResponse | None:
        """Returns the response, or None if it is from another cluster. Sets `behind` if the response says so."""
        if response is None or self.known.is_of_another_cluster(response):
            return None
        if response.is_behind and self._active is None:
            if self.behind is None:
                logger.error("controllers_behind address=%s action=%s", link.address, CONTROLLERS_BEHIND)
                self._on_behind()
            self.behind = link
        return response

    async def stop(self) -> None:
        """Ends the search, and starts no further one."""
        self._is_stopped = True
        await end_tasks(self._search)

    def _source(self) -> MetadataSource | None:
        return self._standby or self._active

    async def _while_in_use[T](
        self, in_use: Callable[[], MetadataSource | None], controller: MetadataSource, work: Coroutine[Any, Any, T]
    ) -> T:
        async def wait_until_replaced() -> None:
            while in_use() is controller:
                await self._changed.wait()

        task: asyncio.Task[T] = start_awaited(work)
        replaced = start_awaited(wait_until_replaced())
        try:
            await asyncio.wait({task, replaced}, return_when=asyncio.FIRST_COMPLETED)
            if task.done():
                return task.result()
            raise ControllerReplacedError(f"controller {controller.controller_id} is no longer in use")
        finally:
            replaced.cancel()
            await end_tasks(task)

    def _wake(self) -> None:
        self._changed.set()
        self._changed.clear()

    def _start_search(self) -> None:
        if not self.is_searching and not self._is_stopped:
            self._search = keep_running(self._find_active, name="find-active-controller")

    async def _find_active(self) -> None:
        search = ControllerSearch(
            self.known,
            self.probe,
            known_epoch=self.controller_epoch,
            has_active=lambda: self._active is not None,
            on_standbys=self._choose_standby,
        )
        discovered = await search.run()
        self._use_standby(None)
        suspected = self._active
        if suspected is not None and suspected.controller_epoch >= discovered.controller_epoch:
            return
        self._active = discovered
        self.behind = None
        self.controller_epoch = max(self.controller_epoch, discovered.controller_epoch)
        logger.info(
            "controller_found controller=%d epoch=%d address=%s",
            discovered.controller_id,
            discovered.controller_epoch,
            discovered.link.address,
        )
        self._wake()

    def _choose_standby(self, end_offsets: dict[Standby, int]) -> None:
        standby = self._standby_choice.choose(end_offsets, self._standby, self.known.seen)
        if standby is not None:
            self._use_standby(standby)

    def _use_standby(self, standby: Standby | None) -> None:
        if standby is self._standby:
            return
        if standby is not None:
            logger.info("metadata_from_standby controller=%d address=%s", standby.controller_id, standby.link.address)
        self._standby = standby
        self._wake()

    def _accept_connection(self, link: ControllerLink, response: DescribeQuorumResponse) -> bool:
        """Returns True if a new connection may replace the silent one of `link`, and restarts the streams on it."""
        source = self._source()
        seen = self.known.seen
        may_be_loading = source is not None and source.link is link and response.metadata_end_offset > seen.end_offset
        if may_be_loading and not self._standby_choice.try_move(link, seen):
            return False
        # A copy has a new identity, so `_while_in_use` cancels the work that still uses the old connection.
        if self._active is not None and self._active.link is link:
            self._active = replace(self._active)
        if self._standby is not None and self._standby.link is link:
            self._standby = replace(self._standby)
        self._wake()
        return True
