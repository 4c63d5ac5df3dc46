"""Checks and compares schemas, and encodes and decodes records, in processes with limits on time and memory.

The input is untrusted: it comes from anyone who may register a schema or write to a topic. Some inputs make a library
build billions of items, or nest them until the process fails. Here they end only the process that works on them
(`worker.py`).
"""

import base64
import contextlib
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final, NamedTuple, Self

from .schema import Difference, Direction, Forms, InvalidSchemaError, Schema
from .worker_process import WorkerEndedError, WorkerProcess

WORKERS_MAX: Final = 3
PATIENCE_S: Final = 0.5
"""A request waits this long for a running worker before it starts another."""
ENDS_MAX: Final = 3
"""After this many records that ended a worker, the rest of a batch is not tried."""


class Job(NamedTuple):
    """One record of a batch. `content` is the bytes after the schema id to decode, or the JSON text to encode."""

    schema: Schema
    content: bytes
    message: str = ""
    """The full name of a Protobuf message, as for `Format.codec`."""


@dataclass(frozen=True, slots=True)
class Decoded:
    """JSON text, or why there is none. The reason quotes no value of the record."""

    text: str = ""
    problem: str = ""
    branch_names: frozenset[str] = frozenset()
    """The keys in the text that name a branch of an Avro union."""


@dataclass(frozen=True, slots=True)
class Encoded:
    """The bytes that follow the schema id, or why there are none."""

    data: bytes = b""
    problem: str = ""


class BlockingSandbox:
    """The functions of `Format`, for any number of threads. `extra` is the one to advise if a library is missing.

    `check`, `render` and `compare` raise `InvalidSchemaError`, also at a limit. Every method raises `OSError` if no
    process can be started, or after `close`, and `TimeoutError` if the machine is too busy.
    """

    def __init__(self, *, extra: str = "registry") -> None:
        self._workers = [WorkerProcess(extra) for _ in range(WORKERS_MAX)]
        self._idle = list(self._workers)
        self._changed = threading.Condition()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def start(self) -> None:
        """Starts a process without waiting for it. Otherwise, the first request does."""
        self._workers[0].start()

    def check(self, schema: Schema) -> Forms:
        """Validates a schema, and returns its texts."""
        return Forms(*self._call("check", [schema]))

    def render(self, schema: Schema, form: str) -> str:
        """Returns the text for a request's `format`."""
        return str(self._call("render", [schema], form=form))

    def compare(self, new: Schema, old: Schema, direction: Direction, *, lenient: bool = False) -> list[Difference]:
        """Returns the incompatible changes and the hazards."""
        rows = self._call("compare", [new, old], direction=direction, lenient=lenient)
        return [replace(Difference(*fields), kinds=tuple(kinds)) for *fields, kinds in rows]

    def decode(self, jobs: Sequence[Job | tuple[Schema, bytes]]) -> list[Decoded]:
        """Returns a result for each record, in order."""
        return [
            Decoded(problem=problem) if problem else Decoded(result[0], branch_names=frozenset(result[1]))
            for result, problem in self._batch("decode", jobs)
        ]

    def encode(self, jobs: Sequence[Job | tuple[Schema, bytes]]) -> list[Encoded]:
        """Returns a result for each JSON text, in order."""
        return [Encoded(base64.b64decode(data), problem) for data, problem in self._batch("encode", jobs)]

    def close(self) -> None:
        """Ends the processes, also those that are busy."""
        for worker in self._workers:
            worker.close()

    def _call(self, action: str, schemas: list[Schema], **arguments: Any) -> Any:
        with self._worker() as worker:
            try:
                worker.send(action, schemas, arguments)
                result, problem = worker.receive()
            except WorkerEndedError as error:
                raise InvalidSchemaError(f"the schema {error}") from None
        if problem:
            raise InvalidSchemaError(problem)
        return result

    def _batch(self, action: str, jobs: Sequence[Job | tuple[Schema, bytes]]) -> list[tuple[Any, str]]:
        results: dict[int, tuple[Any, str]] = {}
        rest = {place: Job(*job) for place, job in enumerate(jobs)}
        for _ in range(ENDS_MAX):
            if rest:
                with self._worker() as worker:
                    results |= _until_worker_ends(worker, action, rest)
                rest = {place: job for place, job in rest.items() if place not in results}
        results |= dict.fromkeys(rest, ("", f"too many records before it cannot be {action}d"))
        return [results[place] for place in range(len(jobs))]

    @contextlib.contextmanager
    def _worker(self) -> Iterator[WorkerProcess]:
        def is_one_ready() -> bool:
            return len(self._idle) == len(self._workers) or any(worker.is_started for worker in self._idle)

        with self._changed:
            self._changed.wait_for(is_one_ready, PATIENCE_S)
            self._changed.wait_for(lambda: self._idle)
            worker = max(self._idle, key=lambda idle: idle.is_started)
            self._idle.remove(worker)
        try:
            yield worker
        except BaseException:  # such as Ctrl-C: the rest of the responses would confuse the next request
            worker.end()
            raise
        finally:
            with self._changed:
                self._idle.append(worker)
                self._changed.notify_all()


def _until_worker_ends(worker: WorkerProcess, action: str, jobs: dict[int, Job]) -> dict[int, tuple[Any, str]]:
    """Returns results for all jobs, or for those up to the one that ended the worker."""
    numbers = {schema: number for number, schema in enumerate(dict.fromkeys(job.schema for job in jobs.values()))}
    records = [(numbers[job.schema], base64.b64encode(job.content).decode(), job.message) for job in jobs.values()]
    worker.send(action, list(numbers), {"records": records})
    results: dict[int, tuple[Any, str]] = {}
    for place, job in jobs.items():
        try:
            results[place] = worker.receive()
        except WorkerEndedError as error:
            if not error.is_about_schema:
                return results | {place: ("", f"it {error}")}
            alike = (other for other, other_job in jobs.items() if other_job.schema == job.schema)
            return dict.fromkeys(alike, ("", f"its schema {error}")) | results
    return results


class Sandbox:
    """`BlockingSandbox` for asyncio. A request that is cancelled while it runs continues, within its limits."""

    def __init__(self, *, extra: str = "registry") -> None:
        self._blocking = BlockingSandbox(extra=extra)
        self._threads = ThreadPoolExecutor(WORKERS_MAX, "klamm-sandbox")

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def start(self) -> None:
        """Starts a process without waiting for it. Otherwise, the first request does."""
        self._blocking.start()

    async def check(self, schema: Schema) -> Forms:
        """Validates a schema, and returns its texts."""
        return await self._run(partial(self._blocking.check, schema))

    async def render(self, schema: Schema, form: str) -> str:
        """Returns the text for a request's `format`."""
        return await self._run(partial(self._blocking.render, schema, form))

    async def compare(
        self, new: Schema, old: Schema, direction: Direction, *, lenient: bool = False
    ) -> list[Difference]:
        """Returns the incompatible changes and the hazards."""
        return await self._run(partial(self._blocking.compare, new, old, direction, lenient=lenient))

    async def decode(self, jobs: Sequence[Job | tuple[Schema, bytes]]) -> list[Decoded]:
        """Returns a result for each record, in order."""
        return await self._run(partial(self._blocking.decode, jobs))

    async def encode(self, jobs: Sequence[Job | tuple[Schema, bytes]]) -> list[Encoded]:
        """Returns a result for each JSON text, in order."""
        return await self._run(partial(self._blocking.encode, jobs))

    async def close(self) -> None:
        """Ends the processes, also those that are busy."""
        import asyncio

        await asyncio.to_thread(self._blocking.close)
        await asyncio.to_thread(self._threads.shutdown)

    async def _run[T](self, call: Callable[[], T]) -> T:
        import asyncio  # here, because the command line uses only the blocking sandbox, and must start quickly

        return await asyncio.get_running_loop().run_in_executor(self._threads, call)
