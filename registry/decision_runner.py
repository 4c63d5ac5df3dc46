"""Runs decisions, and gets them the sandbox's answers."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any, Final, Protocol

from ..schemas.sandbox import WORKERS_MAX
from ..schemas.schema import Difference, Direction, Forms, InvalidSchemaError, Schema
from .decision import Answers, Check, Compare, Question, Render, Unanswered
from .errors import Code, RegistryError

WAITING_PER_CLIENT_MAX: Final = 200
"""Bounds memory: a waiting request keeps its body even after its connection is closed."""
_CACHED_CHARACTERS_MAX: Final = 32_000_000
_ENTRY_OVERHEAD: Final = 500


class Parser(Protocol):
    """The part of `Sandbox` that the registry uses. Each method can raise `InvalidSchemaError` and `OSError`."""

    async def check(self, schema: Schema) -> Forms: ...

    async def render(self, schema: Schema, form: str) -> str: ...

    async def compare(
        self, new: Schema, old: Schema, direction: Direction, *, lenient: bool = False
    ) -> list[Difference]: ...


class DecisionRunner:
    """Runs decisions. It caches valid schemas, because every producer registers its schema again when it starts."""

    def __init__(self, parser: Parser) -> None:
        self._parser = parser
        self._cache: dict[Question, tuple[Any, int]] = {}  # oldest first, with sizes
        self._cached_characters = 0
        self._waiting: Counter[str] = Counter()  # by client, like the next
        self._slots: dict[str, asyncio.Semaphore] = {}

    async def run[Result](self, attempt: Callable[[Answers], Awaitable[Result]], client: str = "") -> Result:
        """Repeats `attempt` until it has all its answers. The store is not locked while the sandbox works."""
        answers = Answers()
        while True:
            try:
                return await attempt(answers)
            except Unanswered as unanswered:
                questions = unanswered.questions
            for question in questions:
                try:
                    answers[question] = await self._answer(question, client)
                except InvalidSchemaError as error:
                    answers[question] = error
                except OSError as error:
                    code = Code.UNAVAILABLE if isinstance(error, TimeoutError) else Code.STORE_ERROR
                    raise RegistryError(code, f"Schemas cannot be parsed now: {error}") from None

    async def _answer(self, question: Question, client: str) -> Any:
        if (cached := self._cache.get(question)) is not None:
            return cached[0]
        async with self._worker_slot(client):
            return await self._parse(question)

    @asynccontextmanager
    async def _worker_slot(self, client: str) -> AsyncIterator[None]:
        """Waits for a worker. A schema can keep one busy for seconds, so no client may occupy all of them."""
        if self._waiting[client] >= WAITING_PER_CLIENT_MAX:
            raise RegistryError(Code.UNAVAILABLE, "Too many of your schemas are waiting to be parsed. Try again.")
        self._waiting[client] += 1
        try:
            async with self._slots.setdefault(client, asyncio.Semaphore(WORKERS_MAX - 1)):
                yield
        finally:
            self._waiting[client] -= 1
            if not self._waiting[client]:
                del self._waiting[client], self._slots[client]

    async def _parse(self, question: Question) -> Any:
        if isinstance(question, Compare):
            return await self._parser.compare(question.new, question.old, question.direction, lenient=question.lenient)
        if (cached := self._cache.get(question)) is not None:  # another request has parsed it while this one waited
            return cached[0]
        if isinstance(question, Render):
            text = await self._parser.render(question.schema, question.form)
            self._remember(question, text, len(text) + len(question.form))
            return text
        forms = await self._parser.check(question.schema)
        texts = (forms.stored, forms.normalized, forms.renumbered, forms.hazard)
        self._remember(question, forms, sum(map(len, texts)))
        return forms

    def _remember(self, question: Check | Render, answer: Any, characters: int) -> None:
        if question in self._cache:
            return
        schema = question.schema
        imported = sum(len(imported.name) + len(imported.text) + _ENTRY_OVERHEAD for imported in schema.imports)
        size = characters + len(schema.text) + imported + _ENTRY_OVERHEAD
        self._cache[question] = (answer, size)
        self._cached_characters += size
        while self._cached_characters > _CACHED_CHARACTERS_MAX:
            self._cached_characters -= self._cache.pop(next(iter(self._cache)))[1]
