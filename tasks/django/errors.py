"""The exceptions that a task raises to choose its outcome, and those that Klamm puts into a result's `errors`."""

from datetime import timedelta
from traceback import format_exception

from django.tasks.base import TaskError

from ...proto.delays import delay_seconds


class Postpone(Exception):
    """A task raises `Postpone(delay)`, with seconds or a `timedelta`, to run again later. That costs no attempt.

    :raises KafkaError: the delay is negative, or longer than 366 days
    """

    def __init__(self, delay: float | timedelta) -> None:
        super().__init__(delay)
        self.delay_s = delay_seconds(delay)


class Reject(Exception):
    """A task raises this to become a dead letter without further attempts. The message is the reason."""


class TimeLimitExceeded(Exception):
    """An attempt took longer than the worker's `--time-limit`, so its process was killed."""


class WorkerLost(Exception):
    """The process of an attempt has died, for example because it ran out of memory."""


class Cancelled(Exception):
    """Somebody cancelled the task while it was waiting."""


def task_error(error: BaseException) -> TaskError:
    """Returns the entry of a result's `errors` for an exception."""
    path = f"{type(error).__module__}.{type(error).__qualname__}"
    return TaskError(exception_class_path=path, traceback="".join(format_exception(error)))


def summary(error: TaskError) -> str:
    """Returns the line of a traceback that names the exception. It is not the last if the message has several lines."""
    name: str = error.exception_class_path.removeprefix("builtins.").removeprefix("__main__.")
    lines: list[str] = error.traceback.splitlines()
    for line in reversed(lines):
        text = line.removeprefix("  | ")  # the margin of an exception group
        if text.partition(":")[0] == name:
            return text
    return name
