"""The thread or task that a record belongs to, and the consumers whose result it is (rule 1).

An owner is found through a context variable. A web server's pooled thread gets a copy of its request's context, so each
request is an owner of its own.
"""

import asyncio
import inspect
import threading
import weakref
from asyncio import current_task
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from functools import wraps
from threading import get_ident
from typing import Any, Final, cast

from .accounts import Account

type Ledger = Any  # `ledger.py` and `watch.py` build on this module, which only keeps their objects
type ResultWatch = Any
type Task = asyncio.Task[Any]
type Watches = tuple[ResultWatch, ...]

_owner: Final[ContextVar[Owner | None]] = ContextVar("klamm_owner", default=None)
_is_callback: Final[ContextVar[bool]] = ContextVar("klamm_is_callback", default=False)
owner_of_context: Final = _owner.get
"""Returns the last owner that this context has seen, which may be the task that has started the caller."""
loop_of_thread: Final = asyncio._get_running_loop
"""Returns the running loop or None. The public function raises instead, which takes as long as a whole send."""


class _Adopted:
    """The consumers that an owner passes on. Its tasks refer to this and not to the owner, so that no chain grows."""

    __slots__ = ("watches",)

    def __init__(self, watches: Watches = ()) -> None:
        self.watches = watches


class Owner:
    """A thread or a task that sends or reads."""

    __slots__ = ("_adopted", "_of_starter", "accounts", "is_flushing", "reads", "task_reference", "thread")

    def __init__(self, task: Task | None = None, starter: Owner | None = None) -> None:
        self.task_reference = None if task is None else weakref.ref(task)  # the task's context refers to this object
        self.thread = get_ident()
        self._adopted = _Adopted(() if starter is None else starter.watches)
        self._of_starter = self._adopted if starter is None else starter._adopted  # which may begin to read later
        self.reads: Watches = ()
        """The consumers that it reads itself."""
        self.accounts: dict[Ledger, dict[type, Account]] = {}
        """Has each producer that it has used. Needs the lock."""
        self.is_flushing = False

    @property
    def task(self) -> Task | None:
        """Its task, or None for a thread, and for a task that no longer exists."""
        return None if self.task_reference is None else self.task_reference()

    @property
    def watches(self) -> Watches:
        """The consumers whose results its records are."""
        own = self._adopted.watches
        inherited = self._of_starter.watches
        return own if own is inherited else tuple(dict.fromkeys((*own, *inherited)))

    @property
    def may_ask(self) -> bool:
        """True if it may be about to learn of its failures: it is in `flush`, or is a task that has not ended."""
        task = self.task
        return self.is_flushing or (task is not None and not task.done())

    def adopt(self, watch: ResultWatch) -> None:
        """Makes its records, and those of the tasks that it starts, results of this consumer."""
        self._adopted.watches = including(self._adopted.watches, watch)


class Opener:
    """The thread or task that has opened a producer. It answers for the owners that have no consumer.

    That covers a pool of threads, which inherit no context.
    """

    def __init__(self, caller: Task | threading.Thread | None = None) -> None:
        self._caller = None if caller is None else weakref.ref(caller)
        self.watches: Watches = () if caller is None else current_owner().reads

    @classmethod
    def calling(cls) -> Opener:
        """Returns the caller, which enters the producer's `with` block or starts it."""
        return cls(_thread_or_task())

    @classmethod
    def creating(cls) -> Opener:
        """Returns the caller, which creates the producer, or nobody if that is just some thread.

        A web server may import the module with a shared producer in any of the threads that serve requests.
        """
        is_chance = running_task() is None and threading.current_thread() is not threading.main_thread()
        return cls() if is_chance else cls.calling()

    @property
    def is_calling(self) -> bool:
        """True in that thread or task."""
        return self._caller is not None and self._caller() is _thread_or_task()

    def is_owner(self, owner: Owner) -> bool:
        """Returns True if that thread or task is this owner, for which another one may be calling."""
        return self.is_calling or (owner.task is not None and self._caller is not None and self._caller() is owner.task)


def current_owner() -> Owner:
    """Returns the owner of what the caller sends. A callback acts for the code that has added it."""
    owner = _owner.get()
    loop = loop_of_thread()
    if loop is None:
        if owner is not None and owner.thread == get_ident():
            return owner
        task = None
    else:
        task = current_task(loop)
        if owner is not None and (task is None or (owner.task_reference and owner.task_reference() is task)):
            return owner
    if owner is not None and _is_callback.get():
        return owner
    owner = Owner(task, owner)
    _owner.set(owner)
    return owner


def note_callback() -> None:
    """Keeps the owner of this context, which is the copy that a future's callback runs in, in a task of the SDK."""
    _is_callback.set(True)


def acting_owner() -> Owner:
    """Returns the owner for a read or a flush. A thread acts for a task that has handed it the call."""
    owner = _owner.get()
    if owner is not None and owner.task is not None and running_task() is None:
        return owner
    return current_owner()


def called_by_owner[Method: Callable[..., Coroutine[Any, Any, Any]]](method: Method) -> Method:
    """Lets `owner_of_context` in an async method return its caller, although `gather` runs it in another task."""

    @wraps(method)
    def noting(*arguments: Any, **keywords: Any) -> Coroutine[Any, Any, Any]:
        current_owner()
        return method(*arguments, **keywords)

    return cast("Method", inspect.markcoroutinefunction(noting))


def including(watches: Watches, watch: ResultWatch) -> Watches:
    """Returns the watches with this one. Closed ones go, because a thread can outlive any number of consumers."""
    return watches if watch in watches else (*(other for other in watches if not other.is_closed), watch)


def running_task() -> Task | None:
    """Returns the task that runs in this thread, or None."""
    loop = loop_of_thread()
    return None if loop is None else current_task(loop)


def has_failed(task: Task) -> bool:
    """Returns True if a task that has ended has raised an error or was cancelled."""
    # Only a task that has raised has a stack. `task.exception()` would keep asyncio from logging the error.
    return task.cancelled() or bool(task.get_stack(limit=1))


def _thread_or_task() -> Task | threading.Thread:
    return running_task() or threading.current_thread()
