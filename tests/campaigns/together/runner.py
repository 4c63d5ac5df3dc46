"""Runs a list of steps on a new cluster, asks the readers, and shrinks a list that fails."""

import inspect
import json
import random
import tempfile
import time
import traceback
from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from klamm.proto.errors import OffsetOutOfRangeError

from .model import DisagreementError, expect
from .readers import READERS
from .step_lists import text_of
from .steps import STEPS, NotApplicableError
from .world import World, wait_until

_LOSSES = ("jobs_deleted", "deleted before")


@dataclass
class Failure:
    steps: list  # up to the one that has failed
    kind: str
    details: str

    def __str__(self):
        replay = "PYTHONPATH=tests python -m campaigns.together --replay FILE --shrink"
        return f"{self.details}\nSave these steps in a file, and run `{replay}`:\n\n{text_of(self.steps)}\n"


@dataclass
class Result:
    failure: Failure | None = None
    applied: list = field(default_factory=list)  # the positions of the steps that have run, without the checks
    seconds: Counter = field(default_factory=Counter)  # by step and by reader

    @contextmanager
    def timing(self, name):
        began = time.monotonic()
        yield
        self.seconds[name] += time.monotonic() - began


def run(steps, *, with_slow_readers=True):
    """Runs the steps. Unless the last one is a check, all readers are asked after it."""
    steps = steps if steps and steps[-1][0] == "check" else [*steps, ("check",)]
    readers = [name for name, reader in READERS.items() if with_slow_readers or not reader.is_slow]
    result = Result()
    with tempfile.TemporaryDirectory() as folder:
        world = World(Path(folder))
        position = 0
        try:
            for position, (name, *arguments) in enumerate(steps):
                if name == "check":
                    _check(world, _chosen(readers, arguments), result)
                elif _apply(world, name, arguments, result):
                    result.applied.append(position)
            errors = [line for site in world.sites() for line in site.logged_errors()]
            expect(not errors, "logged error", "\n".join(errors))
        except DisagreementError as error:
            result.failure = Failure(steps[: position + 1], error.kind, str(error))
        except Exception as error:  # noqa: BLE001 - whatever a client raises is a finding, too
            result.failure = Failure(steps[: position + 1], type(error).__name__, traceback.format_exc())
        finally:
            world.close()
    return result


def shrink(failure, report=lambda failure: None):
    """Leaves out ever smaller parts of the steps, for as long as the rest fails in the same way."""
    size = len(failure.steps) // 2
    while size:
        for start in reversed(range(0, len(failure.steps) - 1, size)):
            *steps, last = failure.steps
            if start < len(steps):
                again = run([*steps[:start], *steps[start + size :], last]).failure
                if again is not None and again.kind == failure.kind and len(again.steps) <= len(steps):
                    failure = again
                    report(failure)
        size //= 2
    return failure


def _apply(world, name, arguments, result):
    """Returns False if the step does not apply."""
    step = STEPS[name]
    call = inspect.signature(step.function).bind(world, *arguments)
    if "topic" in call.arguments:
        call.arguments["topic"] = world.topic(call.arguments["topic"])
    if not step.keeps_transaction:
        world.end_transaction()
    try:
        with result.timing(name):
            step.function(*call.args)
    except NotApplicableError:
        return False
    if world.topics:
        world.site.settle()
    for topic in world.topics.values():
        topic.allow_deletions(world.now)
    return True


def _chosen(readers, arguments):
    if arguments and isinstance(arguments[0], int):
        chance = random.Random(arguments[0])
        return [name for name in readers if chance.random() < _share_of(READERS[name])]
    return arguments or readers


def _share_of(reader):
    """Returns the share of the sampling checks that ask this reader."""
    if reader.is_always_asked:
        return 1
    return 0.03 if reader.is_slow else 0.25


def _check(world, readers, result):
    world.end_transaction()
    for topic in world.topics.values():
        world.observe(topic)
        for name in readers:
            with result.timing(f"reader {name}"):
                _ask(world, topic, READERS[name])
    with result.timing("status"):
        _check_status(world)


def _ask(world, topic, reader):
    """The brokers also delete on their own. So a reader is asked again if, and only if, the topic has changed."""
    while True:
        contents = topic.rows(), dict(topic.starts)
        try:
            return reader.function(world, topic)
        except DisagreementError, OffsetOutOfRangeError:
            world.observe(topic)
            if contents == (topic.rows(), dict(topic.starts)):
                raise


def _check_status(world):
    def problems():
        status = json.loads(world.site.klamm("status", "--json", may_fail=True))
        expected = _LOSSES if world.has_deleted_unread else ()
        return [problem for problem in status["problems"] if not any(words in str(problem) for words in expected)]

    wait_until(lambda: not problems(), "status", lambda: f"all readers agree, but it says {problems()}")
