"""Decodes records in another process (`worker.py`), which it ends if a record takes too much time or memory."""

from __future__ import annotations

import asyncio
import contextlib
import json
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import Sequence
from typing import Final

from .schema import Decoded, Schema
from .worker import DECODE, DEFINE, REQUEST, RESPONSE

RECORD_S_MAX: Final = 2.0
START_S_MAX: Final = 30.0
"""For starting the process, and for reading a schema. A busy machine needs seconds for the imports."""
ENDS_MAX: Final = 3
"""After this many records that ended the process, it does not try the rest of a batch."""


class Decoder:
    """One process for all visitors, from the first record that needs it to `close`."""

    def __init__(self) -> None:
        self._process: Process | None = None
        self._defined: dict[Schema, int] = {}  # by number, in the present process
        self._unusable: set[Schema] = set()  # each has ended the process
        self._lock = asyncio.Lock()

    async def decode(self, items: Sequence[tuple[Schema, bytes]]) -> list[Decoded]:
        """Returns a result for each record, in order."""
        async with self._lock:
            results: list[Decoded] = []
            ends = 0
            while len(results) < len(items) and ends < ENDS_MAX:
                try:
                    await self._decode_rest(items, results)
                except TimeoutError:
                    results.append(Decoded(problem="it takes too long to decode"))
                except (EOFError, OSError):
                    results.append(Decoded(problem="it is too large or nested too deeply"))
                except BaseException:  # the visitor has left; the rest of the responses would confuse the next one
                    await self._end()
                    raise
                else:
                    break
                await self._end()
                ends += 1
            missing = len(items) - len(results)
            return results + [Decoded(problem="too many records before it cannot be decoded")] * missing

    async def close(self) -> None:
        """Ends the process."""
        async with self._lock:
            await self._end()

    async def _decode_rest(self, items: Sequence[tuple[Schema, bytes]], results: list[Decoded]) -> None:
        """Adds to `results`. :raises TimeoutError, EOFError, OSError: the next record is at fault"""
        rest = items[len(results) :]
        process = await self._started()
        for schema in dict.fromkeys(schema for schema, _ in rest):
            await self._define(schema)
        assert process.stdin is not None
        for schema, data in rest:
            if schema not in self._unusable:
                process.stdin.write(REQUEST.pack(DECODE, self._defined[schema], len(data)) + data)
        for schema, _ in rest:
            if schema in self._unusable:
                results.append(Decoded(problem="its schema is too large"))
            else:
                results.append(await self._receive(RECORD_S_MAX))

    async def _started(self) -> Process:
        if self._process is None:
            command = (sys.executable, "-P", "-m", f"{__package__}.worker")
            self._process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE)
            await self._receive(START_S_MAX)
        return self._process

    async def _define(self, schema: Schema) -> None:
        if schema in self._defined or schema in self._unusable:
            return
        assert self._process is not None and self._process.stdin is not None
        number = self._defined[schema] = len(self._defined)
        definition = {
            "type": schema.type,
            "schema": schema.text,
            "references": [{"name": name, "schema": text} for name, text in schema.references],
            "message": schema.message,
        }
        content = json.dumps(definition).encode()
        self._process.stdin.write(REQUEST.pack(DEFINE, number, len(content)) + content)
        try:
            await self._receive(START_S_MAX)
        except (TimeoutError, EOFError, OSError):
            self._unusable.add(schema)
            raise

    async def _receive(self, seconds_max: float) -> Decoded:
        assert self._process is not None and self._process.stdout is not None
        async with asyncio.timeout(seconds_max):
            is_decoded, length = RESPONSE.unpack(await self._process.stdout.readexactly(RESPONSE.size))
            text = (await self._process.stdout.readexactly(length)).decode()
        return Decoded(text=text) if is_decoded else Decoded(problem=text)

    async def _end(self) -> None:
        process, self._process = self._process, None
        self._defined.clear()
        if process is not None:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()
            assert process.stdin is not None
            process.stdin.close()
            with contextlib.suppress(OSError):  # records that it has not read
                await process.stdin.wait_closed()
