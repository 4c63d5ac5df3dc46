"""TableView and AsyncTableView, which hold the newest value of each key of a topic, as in Pulsar."""

import asyncio
import inspect
import weakref
from collections.abc import Callable, ItemsView, Iterator, KeysView, Mapping, ValuesView
from contextlib import suppress
from typing import Any, Final, Self, Unpack, override

from ..proto.errors import BadRecordError, IllegalStateError, KafkaError
from .arguments import ConsumerArguments, invalid
from .consume.config import consumer_config, split_arguments
from .consume.subscription import topic_names
from .network.closing import outside_cancel_scopes
from .network.fork import inherited_client_error
from .network.loop_thread import loop_thread
from .process import Hooks, Part, register
from .serialization.conversion import refuse_async
from .view.contents import Contents
from .view.follower import Follower
from .view.source import Source

_REFUSED_ARGUMENTS: Final = {
    "group_id": "each view reads all partitions, and commits nothing",
    "auto_offset_reset": "it always loads the whole topic",
    "until_end": "it stays current; to read a topic once, use `read`",
    "consumer_timeout_ms": "it stays current until it is closed",
}
_running: Final[dict[Follower, asyncio.AbstractEventLoop]] = {}


class _View[K = Any, V = Any](Mapping[K, V]):
    """What both views have in common: everything that does not wait."""

    def __init__(
        self,
        topic: str,
        *,
        on_change: Callable[[K, V | None], object] | None = None,
        **arguments: Unpack[ConsumerArguments[V, K]],
    ) -> None:
        """Creates a view, which does not connect until it is started.

        :param topic: the name of the topic. Each key must stay in one partition, and records without a key are ignored.
        :param on_change: is called with each key and its new value, or None if the key has gone, once the first load is
            complete. The view waits for it, so it must not call `refresh`. Its exceptions are only logged. A
            `TableView` calls it in another thread.
        :param arguments: keyword arguments, such as `bootstrap_servers`, `key_type` and `value_type`.
            `ConsumerArguments` describes each one. `group_id`, `auto_offset_reset`, `until_end` and
            `consumer_timeout_ms` are not allowed.
        :raises KafkaConfigurationError: names the argument that is not valid
        """
        [self._topic] = topic_names([topic])
        self._deserializer, self._arguments = split_arguments(type(self).__name__, arguments, _REFUSED_ARGUMENTS)
        consumer_config(self._arguments)
        self._is_blocking = isinstance(self, TableView)
        if self._is_blocking:
            refuse_async(self._deserializer, "TableView")
        is_awaited = inspect.iscoroutinefunction(on_change)
        if on_change is not None and (not callable(on_change) or (is_awaited and self._is_blocking)):
            raise invalid("on_change", on_change, "a function, which can be async only in an AsyncTableView")
        self._on_change = on_change
        self._follower: Follower | None = None

    @property
    def _is_following(self) -> bool:
        return self._follower is not None and self._follower.error is None

    async def _start(self) -> None:
        if self._is_following:
            return
        await self._close()  # it may have failed
        source = Source(self._topic, self._arguments)
        follower = Follower(source, self._deserializer, self._on_change, may_block=self._is_blocking)
        await follower.start()
        if self._is_following:  # another task or thread has started the view at the same time
            await follower.close()
            return
        self._follower = follower
        _running[follower] = asyncio.get_running_loop()
        weakref.finalize(self, _abandon, follower).atexit = False

    async def _close(self) -> None:
        # The connections of an event loop that has ended cannot be closed from another one.
        if self._follower is not None and (loop := _running.pop(self._follower, None)) and not loop.is_closed():
            await self._follower.close()

    def _started(self) -> Follower:
        follower = self._follower
        if follower is None:
            raise IllegalStateError("the view is not started; enter its `with` block, or call start()")
        if follower.error is not None:
            raise follower.error.with_traceback(None)  # or its traceback would grow with each access
        return follower

    @property
    def _contents(self) -> Contents:
        return self._started().contents

    @override
    def __getitem__(self, key: K) -> V:
        contents = self._started().contents
        try:
            value: V = contents.values[key]
        except KeyError:
            if (error := contents.errors.get(key)) is not None:
                raise error.with_traceback(None) from None
            value = contents.values[key]  # a good record may have replaced a bad one in the meantime
        return value

    @override
    def __iter__(self) -> Iterator[K]:
        return (key for key in self.copy() if key in self._contents.values)

    @override
    def __len__(self) -> int:
        return len(self._contents.values)

    @override
    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {self._topic!r}>"

    def copy(self) -> dict[K, V]:
        """Returns the keys and values of this moment. Unlike `dict(view)`, it cannot meet a key that has just gone."""
        return self._contents.values.copy()

    @override
    def keys(self) -> KeysView[K]:
        """Returns the keys of this moment."""
        return self.copy().keys()

    @override
    def values(self) -> ValuesView[V]:
        """Returns the values of this moment."""
        return self.copy().values()

    @override
    def items(self) -> ItemsView[K, V]:
        """Returns the keys and values of this moment."""
        return self.copy().items()

    def bad_records(self) -> dict[K, BadRecordError]:
        """Returns the keys whose newest value cannot be read. Looking one up raises its error, and loops skip them."""
        return self._contents.errors.copy()

    def age_seconds(self) -> float:
        """Returns how long ago the view was known to be current.

        That is about a second, and more during an outage or behind an open transaction.
        """
        return self._started().age_seconds()


class TableView[K = Any, V = Any](_View[K, V]):
    """A topic as a read-only mapping from each key to its newest value, which stays current. All threads can share it.

    A key goes with its tombstone, or when a trim or the retention deletes its newest record.

    In an outage, it keeps its values. After an error that does not pass, such as a lost permission, every access
    raises that error. If it has missed records or tombstones, it loads the topic again, and keeps the old values until
    then. It follows new partitions within ten seconds, shows nothing behind an open transaction, and joins no group.

    Example:

        from klamm.client import TableView

        with TableView("orders") as orders:
            print(len(orders), "keys")
    """

    def start(self) -> None:
        """Loads the topic, and then follows it in the background. A closed or failed view can be started again.

        :raises UnknownTopicOrPartitionError: the topic does not exist
        :raises KafkaTimeoutError: the brokers have sent nothing for `default_api_timeout_ms`
        :raises KafkaError: no broker responds, or the brokers refuse this client
        """
        loop_thread().run(self._start())

    def refresh(self, timeout_ms: float | None = None) -> None:
        """Waits until the view has all records that the topic has now, such as one that you have just stored.

        :param timeout_ms: the longest time to wait, in milliseconds. The default is `default_api_timeout_ms`.
        :raises KafkaTimeoutError: an outage or an open transaction has held records back
        """
        follower = self._started()
        loop_thread().run(follower.refresh(timeout_ms))

    def close(self) -> None:
        """Stops following the topic. Every access then raises `IllegalStateError`."""
        if self._follower in _running:
            loop_thread().run(self._close())

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncTableView[K = Any, V = Any](_View[K, V]):
    """A `TableView` for asyncio. Reading a key needs no `await`, and the values change only while your task waits.

    Example:

        import asyncio
        from klamm.client import AsyncTableView

        async def main():
            async with AsyncTableView("orders") as orders:
                print(len(orders), "keys")

        asyncio.run(main())
    """

    async def start(self) -> None:
        """Loads the topic, and then follows it in a task, like `TableView.start`."""
        await self._start()

    async def refresh(self, timeout_ms: float | None = None) -> None:
        """Waits until the view has all records that the topic has now, like `TableView.refresh`."""
        await self._started().refresh(timeout_ms)

    async def close(self) -> None:
        """Stops following the topic, like `TableView.close`."""
        with outside_cancel_scopes():
            await self._close()

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


def _abandon(follower: Follower) -> None:
    """Starts to close a view that the garbage collector has found. Its task would otherwise follow for ever."""
    loop = _running.pop(follower, None)
    if loop is not None and loop.is_running():
        asyncio.run_coroutine_threadsafe(follower.close(), loop)


def _close_at_exit() -> None:
    for follower, loop in list(_running.items()):
        if loop.is_running() and loop is loop_thread().loop:
            del _running[follower]
            with suppress(KafkaError):
                loop_thread().run(follower.close())


def _forget_after_fork() -> None:
    """Nothing follows the topic in the child, so its values would be stale without a sign."""
    for follower in _running:
        follower.error = inherited_client_error()
    _running.clear()


register(Part.VIEWS, Hooks(in_child=_forget_after_fork, at_exit=_close_at_exit))
