"""Starts a worker's children. It forks them from the template if that is safe, and otherwise spawns them."""

import gc
import multiprocessing
import sys
import threading
from functools import partial
from multiprocessing.connection import Connection
from typing import Literal

from django.tasks import task_backends

from ...client.network.fork import can_see_threads, is_grpc_running
from .backend import KlammBackend
from .child import Process, serve_forked, serve_spawned
from .fork_safety import close_connections, shared_resource, thread_names
from .message import import_tasks
from .template import Template, TemplateError


class ChildStarter:
    """Create it before the worker connects to anything, and call `close` at the end. Several threads may use it.

    :param start_method: "spawn" never forks, and "fork" does so in spite of the site's own connections and threads
    :raises InvalidTaskBackend: there is no such backend
    :raises ImproperlyConfigured: the schedule is not valid
    """

    def __init__(self, backend_alias: str, start_method: Literal["fork", "spawn"] | None) -> None:
        self._backend_alias = backend_alias
        self._trusts_site = start_method == "fork"
        self._lock = threading.Lock()
        self._template = None if start_method == "spawn" else self._start_template()

    def start(self, pipe: Connection, lifeline: Connection) -> Process:
        """Starts a child with its ends of the two pipes."""
        with self._lock:
            if self._template is not None:
                try:
                    return self._template.fork([pipe.fileno(), lifeline.fileno()])
                except TemplateError as error:
                    self._template = None  # the worker uses gRPC by now, so it cannot fork another one
                    _explain_spawning(str(error))
        spawn = multiprocessing.get_context("spawn")
        process = spawn.Process(target=serve_spawned, args=(self._backend_alias, pipe, lifeline))
        process.start()
        return process

    def close(self) -> None:
        """Ends the template, if there is one."""
        if self._template is not None:
            self._template.close()

    def _start_template(self) -> Template | None:
        if not can_see_threads():
            _explain_spawning("forking is safe only on Linux, with /proc mounted")
            return None

        import_tasks()
        backend = task_backends[self._backend_alias]
        if isinstance(backend, KlammBackend):  # `Worker` refuses any other
            backend.schedule()  # which imports its tasks
        close_connections()
        gc.collect()  # which closes the connections that the site has dropped

        reason_not_to_fork = partial(self._reason_not_to_fork, thread_names())
        if reason := reason_not_to_fork():
            _explain_spawning(reason)
            return None
        return Template(partial(serve_forked, self._backend_alias), reason_not_to_fork)

    def _reason_not_to_fork(self, site_threads: set[str]) -> str | None:
        """The template asks again: only it sees which threads restart after a fork, and those may connect later."""
        if is_grpc_running():
            return (
                "the site has started gRPC, which does not survive a fork. Create its clients on first use, "
                "enqueue nothing at import time, and give OpenTelemetry its HTTP exporter"
            )
        if self._trusts_site:
            return None
        advice = "Create it on first use, or pass --start-method=fork if tasks do not use it"
        if resource := shared_resource():
            return f"the site has {resource}, which forked processes would share. {advice}"
        if lost_threads := site_threads - thread_names():
            return f"the site has the thread {min(lost_threads)!r}, which forked processes would lack. {advice}"
        return None


def _explain_spawning(reason: str) -> None:
    print(f"Spawning processes that each load the site again, because {reason}", file=sys.stderr, flush=True)
