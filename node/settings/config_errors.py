"""Collects everything that is wrong with a configuration file, so that one message names all of it.

The reader of a file does not stop at the first mistake. It goes on with the settings that are valid, and skips checks
that need another one. Otherwise somebody who brings the `server.properties` of a Kafka cluster would start the node
again and again, to learn of one line each time.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import cast

from ...base.escaping import Lines, printable
from ...proto.errors import KafkaConfigurationError


class AlreadyReportedError(KafkaConfigurationError):
    """Something depends on a setting that has an error, or all errors are raised together."""


class ConfigErrors:
    """The errors in one file, the names of the settings that have no value because of them, and remarks for the log."""

    def __init__(self) -> None:
        self.faulty: set[str] = set()
        self._messages: list[str] = []
        self._remarks: list[str] = []

    def add(self, message: str, *names: str) -> None:
        """Keeps an error about the settings with these names. Both roles of a node may find the same one."""
        self.faulty.update(names)
        if message not in self._messages:
            self._messages.append(message)

    def remark(self, line: str) -> None:
        """Keeps a line for the log about something that does not stop the node."""
        self._remarks.append(line)

    def take_remarks(self) -> tuple[str, ...]:
        """Returns the remarks since the last call."""
        taken, self._remarks = self._remarks, []
        return tuple(taken)

    @contextmanager
    def about(self, *names: str) -> Iterator[None]:
        """Keeps the error of a check in this block, which is about the settings with these names."""
        try:
            yield
        except AlreadyReportedError:
            if not self._messages:
                raise  # a bug: no error has been recorded
            self.faulty.update(names)
        except KafkaConfigurationError as error:
            self.add(str(error), *names)

    def result[T](self, read: Callable[[], T]) -> T:
        """Returns what `read` returns. If that fails, there is no result, and `check` must raise before its use."""
        with self.about():
            return read()
        return cast(T, None)

    def check(self) -> None:
        """Raises the collected errors, if there are any.

        :raises KafkaConfigurationError: there are errors; names all of them
        """
        if self._messages:
            raise AlreadyReportedError(Lines("\n".join(map(printable, self._messages))))
