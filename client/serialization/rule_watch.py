"""Lets a running producer notice that a subject has got a rule, such as one that encrypts a field.

A busy producer asks in the background, so that no record waits. One that was idle asks before its next record. While
the registry is away, the last answer holds, because a producer that knows its schemas does not need a registry.
"""

import logging
import math
import threading
from collections.abc import Callable
from dataclasses import dataclass
from time import monotonic
from typing import Final

from ...proto.errors import KafkaConfigurationError, KafkaError
from .lookups import Lookups

logger = logging.getLogger(__name__)

_RENEW_AFTER_S: Final = 30
_AGE_MAX_S: Final = 55


@dataclass(slots=True)
class _Answer:
    refusal: str
    renews_at_s: float  # never after expires_at_s
    expires_at_s: float  # infinite while the registry is away, or records would wait for its timeouts


class RuleWatch:
    """The latest answers about the subjects of one producer's keys or values, by topic."""

    def __init__(self, refusal_for_topic: Callable[[str], str]) -> None:
        self._refusal_for_topic = refusal_for_topic
        self._answers: dict[str, _Answer] = {}
        self._awaited = Lookups(self._renew)  # lets the records on an event loop share one request

    def note_allowed(self, topic: str) -> None:
        """Notes that the rules of a topic have just been checked, along with its schema."""
        self._answers[topic] = _fresh("", monotonic())

    def is_allowed(self, topic: str) -> bool:
        """Returns True if a record needs neither `wait` nor `check`, which is the usual case."""
        answer = self._answers[topic]
        return monotonic() < answer.renews_at_s and not answer.refusal

    def wait(self, topic: str) -> None:
        """Asks the registry if the last answer is too old."""
        if self._has_expired(topic):
            self._renew(topic)

    async def wait_async(self, topic: str) -> None:
        """Like `wait`, on an event loop. Callers go on in the order in which they came."""
        if self._has_expired(topic):
            self._awaited.pop(topic, None)
        elif not self._awaited.is_running(topic):
            return
        await self._awaited.in_thread(topic)

    def check(self, topic: str) -> None:
        """Applies the last answer, and renews it in the background if that is due.

        :raises KafkaConfigurationError: a writer would have to apply a rule
        """
        answer = self._answers[topic]
        if (now_s := monotonic()) >= answer.renews_at_s:
            answer.renews_at_s = min(now_s + _RENEW_AFTER_S, answer.expires_at_s)
            threading.Thread(target=self._renew, args=(topic,), name="klamm-rules", daemon=True).start()
        if answer.refusal:
            raise KafkaConfigurationError(f"Producer: {answer.refusal}")

    def _has_expired(self, topic: str) -> bool:
        return monotonic() >= self._answers[topic].expires_at_s

    def _renew(self, topic: str) -> None:
        asked_at_s = monotonic()
        try:
            self._answers[topic] = _fresh(self._refusal_for_topic(topic), asked_at_s)
        except KafkaError as error:
            last = self._answers[topic]
            if last.expires_at_s != math.inf:
                logger.warning("The producer cannot check whether topic %r has new rules: %s", topic, error)
            self._answers[topic] = _Answer(last.refusal, monotonic() + _RENEW_AFTER_S, math.inf)


def _fresh(refusal: str, asked_at_s: float) -> _Answer:
    return _Answer(refusal, asked_at_s + _RENEW_AFTER_S, asked_at_s + _AGE_MAX_S)
