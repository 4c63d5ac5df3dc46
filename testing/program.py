"""A program under test, in any language. The kit watches it, restarts it after a crash, and always ends it."""

import contextlib
import os
import shlex
import signal
import tempfile
import textwrap
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, override

from ..deploy.machine.errors import DeployError, WaitTimeoutError
from .process_tree import ProcessTree
from .waiting import WAIT_SECONDS_MAX, NotYet, Twin, Waits, awaitable

CRASHES_IN_A_ROW_MAX: Final = 3
_LAST_LINES: Final = 30
_COPY_STOP_SECONDS_MAX: Final = 3.0

type Command = str | Sequence[str | os.PathLike[str]]


class ProgramError(DeployError):
    """A program could not be started, or has crashed and is not started again."""

    __module__ = "klamm.testing"  # shorter in reports


class Program:
    """A program that `klamm.run` has started. It ends with the test, together with the processes that it starts.

    Example:

        def test_the_program_writes_a_record(klamm):
            invoices = klamm.topic("invoices")
            program = klamm.run(["sh", "-c", "echo paid | klamm produce invoices"])
            assert program.wait() == 0
            assert [record.text for record in invoices.records()] == ["paid"]
    """

    def __init__(
        self,
        command: Command,
        *,
        env: Mapping[str, str],
        cwd: str | os.PathLike[str] | None,
        restart: bool,
        waits: Waits,
        end_sessions: Callable[[int], object],
        fault_hits: Callable[[], int],
    ) -> None:
        """Prepares a program without starting it. Users call `klamm.run` instead.

        :param end_sessions: gets the pid of a dead process
        :param fault_hits: counts the hits of all faults
        """
        if callable(command):
            raise TypeError('klamm.run starts a process: give it a command like ["python", "app.py"], not a function')
        self._command = shlex.split(command) if isinstance(command, str) else [str(word) for word in command]
        if not self._command:
            raise ValueError("the command is empty")
        self._env = env
        self._cwd = cwd
        self._waits = waits
        self._end_sessions = end_sessions
        self._fault_hits = fault_hits
        self._output = tempfile.TemporaryFile("a+b", buffering=0)  # noqa: SIM115 (closed by `close`)
        self._last_output = ""
        self._changed = threading.Condition()
        self._tree: ProcessTree | None = None
        self._is_wanted = False
        self._is_closed = False
        self._is_awaited = False  # the test looks at the exit code itself
        self._while_down: Callable[[], None] | None = None  # set while a fault is killing it
        self._crashes_in_a_row = 0
        self._problem: str | None = None
        self._is_reported = False  # True once `check` has raised the problem
        self.name = " ".join(Path(word).name if os.path.isabs(word) else word.split("\n")[0] for word in self._command)
        """The name for messages: the command without its folders."""
        self.restarts_after_crash: Final = restart
        """What `klamm.run` got as `restart`."""
        self.has_finished = False
        """True if its last process has ended by itself with exit code 0."""
        self.exit_code: int | None = None
        """How its last process ended; minus the number of the signal, if one killed it. None while it runs."""
        self.crashes = 0
        """How often it has ended with an error by itself."""

    @override
    def __repr__(self) -> str:
        return f"<Program {self.name}: {'running' if self.is_running else f'exit code {self.exit_code}'}>"

    @property
    def pid(self) -> int | None:
        """The id of its process, or None."""
        return tree.pid if (tree := self._tree) else None

    @property
    def is_running(self) -> bool:
        """True also between a crash and the restart."""
        return self._tree is not None

    @property
    def output(self) -> str:
        """What all its processes have written to standard output and standard error, and when they ended."""
        with self._changed:
            if self._output.closed:
                return self._last_output
            descriptor = self._output.fileno()
            return os.pread(descriptor, os.fstat(descriptor).st_size, 0).decode(errors="replace")

    def start(self) -> None:
        """Starts it, unless it is running.

        :raises ProgramError: there is no such command or folder, or its test is over
        """
        with self._changed:
            if self._is_closed:
                raise ProgramError(f"`{self.name}` has ended with its test; call klamm.run again")
            if self._tree is None:
                self._crashes_in_a_row = 0
                self._problem = None
                self._is_reported = False
                self._spawn()

    def kill(self) -> None:
        """Kills it with SIGKILL, and ends its sessions as after a crash. It stays down until `start`.

        :raises ProgramError: it cannot be killed, for example because it runs as another user
        """
        if not self._end(signal.SIGKILL, WAIT_SECONDS_MAX):
            raise ProgramError(f"`{self.name}` cannot be killed; does it run as another user?")

    def stop(self, *, timeout_s: float = WAIT_SECONDS_MAX) -> int | None:
        """Sends SIGTERM to it and its children, waits for all, and returns its exit code. It stays down until `start`.

        :param timeout_s: how long the processes may take to end, in seconds
        :raises WaitTimeoutError: it did not end in time, and was killed
        """
        if not self._end(signal.SIGTERM, timeout_s):
            self.kill()
            raise WaitTimeoutError(
                self.with_output(f"killed `{self.name}`: it still ran {timeout_s:g} s after SIGTERM")
            )
        return self.exit_code

    def restart(self) -> None:
        """Kills it, and starts it again.

        :raises ProgramError: it cannot be killed or started
        """
        self.kill()
        self.start()

    def wait(self, *, timeout_s: float = WAIT_SECONDS_MAX) -> int:
        """Waits until it has ended and is not started again, and returns its exit code.

        :param timeout_s: how long to wait, in seconds
        :raises ProgramError: it is in a crash loop, or another program has crashed and is not started again
        :raises WaitTimeoutError: it still runs
        """
        __tracebackhide__ = True
        self._is_awaited = True

        def look() -> int | NotYet:
            code = self.exit_code
            self.check()
            return NotYet(self.with_output("it still runs.")) if code is None else code

        return self._waits.wait_for(look, f"the end of `{self.name}`", timeout_s)

    def wait_for_output(self, text: str, *, timeout_s: float = WAIT_SECONDS_MAX) -> None:
        """Waits until `output` contains the text.

        :param text: the text to look for, also in what the program has written before this call
        :param timeout_s: how long to wait, in seconds
        :raises WaitTimeoutError: the text did not appear; the message shows the last output
        :raises ProgramError: a program of `Kit.run` has crashed, and is not started again
        """
        __tracebackhide__ = True
        self._waits.wait_for(
            lambda: None if text in self.output else NotYet(self.last_output()),
            f"{text!r} from `{self.name}`",
            timeout_s,
        )

    def crash(self, while_down: Callable[[], None]) -> None:
        """Carries out the fault `kill`: kills the program, calls the function, and restarts the program as after a
        crash.
        """
        with self._changed:
            if (tree := self._tree) is not None:
                self._while_down = while_down
                tree.send_signal(signal.SIGKILL)
                self._changed.wait_for(lambda: self._tree is not tree, WAIT_SECONDS_MAX)
                return
        while_down()

    @contextlib.contextmanager
    def second_copy(self) -> Iterator[Program]:
        """Runs the same command during the block, for the fault `second_copy`. Its output is added to this one's."""
        copy = Program(
            self._command,
            env=self._env,
            cwd=self._cwd,
            restart=False,
            waits=self._waits,
            end_sessions=self._end_sessions,
            fault_hits=self._fault_hits,
        )
        with contextlib.closing(copy):
            copy.start()
            try:
                yield copy
            finally:
                with contextlib.suppress(WaitTimeoutError):
                    copy.stop(timeout_s=_COPY_STOP_SECONDS_MAX)
                with self._changed:
                    if not self._is_closed:
                        self._output.write(textwrap.indent(copy.output, "[second copy] ").encode())

    def ports(self) -> set[int]:
        """Returns the local ports of its TCP connections."""
        return tree.ports() if (tree := self._tree) else set()

    def check(self) -> None:
        """Checks that the program has not crashed for good.

        :raises ProgramError: it has crashed, and is not started again
        """
        __tracebackhide__ = True
        if (problem := self._problem) and (self.restarts_after_crash or not self._is_awaited):
            self._is_reported = True
            raise ProgramError(self.with_output(problem))

    def with_output(self, message: str) -> str:
        """Returns the message with the last lines of the output."""
        return f"{message}\nIts last output:\n{self.last_output()}"

    def last_output(self) -> str:
        """Returns the last lines of the output."""
        return "\n".join(self.output.splitlines()[-_LAST_LINES:]) or "(nothing)"

    def close(self) -> None:
        """Ends the program permanently. The kit calls this after the test."""
        with self._changed:
            self._is_closed = True
            self.kill()
            self._last_output = self.output
            self._output.close()

    def _spawn(self) -> None:
        hits = self._fault_hits()
        try:
            tree = ProcessTree(self._command, env=self._env, cwd=self._cwd, output=self._output)
        except OSError as error:
            raise ProgramError(f"cannot start `{self.name}`: {error.strerror}: {error.filename}") from None
        self._tree = tree
        self._is_wanted = True
        self.exit_code = None
        self.has_finished = False
        threading.Thread(target=self._watch, args=(tree, hits), name="klamm-program", daemon=True).start()

    def _end(self, number: int, timeout_s: float) -> bool:
        with self._changed:
            self._is_wanted = False
            if self._is_reported:  # otherwise a `stop` at the end of a test would hide the crash
                self._problem = None
            if (tree := self._tree) is None:
                return True
            tree.send_signal(number)
            return self._changed.wait_for(lambda: self._tree is not tree, timeout_s)

    def _watch(self, tree: ProcessTree, hits_at_start: int) -> None:
        code = tree.wait()
        try:
            if self._while_down is not None:
                self._while_down()
            if not self._is_closed:
                self._end_sessions(tree.pid)
        finally:
            with self._changed:
                self._changed.notify_all()
                self._note_end(code, hits_at_start)

    def _note_end(self, code: int, hits_at_start: int) -> None:
        is_fault = self._while_down is not None
        self._while_down = None
        is_crash = self._is_wanted and code != 0 and not is_fault
        how = f"exit code {code}" if code >= 0 else f"signal {-code}"
        if not self._is_closed:
            event = (
                "killed by a fault"
                if is_fault
                else f"{'crashed' if is_crash and not self._is_awaited else 'ended'} with {how}"
            )
            self._output.write(f"[klamm: {event}]\n".encode())
        if is_crash:
            self._count_crash(how, after_fault=self._fault_hits() != hits_at_start)
        if self._is_wanted and code != 0 and self.restarts_after_crash and self._problem is None:
            try:
                self._spawn()
                return
            except ProgramError as error:
                self._problem = str(error)
        self.has_finished = self._is_wanted and code == 0
        self.exit_code = code
        self._tree = None

    def _count_crash(self, how: str, *, after_fault: bool) -> None:
        """Counts a crash. Exiting after a fault is a valid way to handle it, so only crashes without a fault show that
        the program is stuck.
        """
        self.crashes += 1
        self._crashes_in_a_row = 0 if after_fault else self._crashes_in_a_row + 1
        if not self.restarts_after_crash:
            self._problem = f"`{self.name}` has crashed with {how}"
        elif self._crashes_in_a_row >= CRASHES_IN_A_ROW_MAX:
            self._problem = f"`{self.name}` is in a crash loop: {self._crashes_in_a_row} times in a row, {how}"


class AsyncProgram(Twin[Program]):
    """`Program` for async code."""

    def __init__(self, program: Program) -> None:
        super().__init__(lambda: program)
        self.program = program
        """The same program, with its `output`, `exit_code` and more."""

    start = awaitable(Program.start)
    kill = awaitable(Program.kill)
    stop = awaitable(Program.stop)
    restart = awaitable(Program.restart)
    wait = awaitable(Program.wait)
    wait_for_output = awaitable(Program.wait_for_output)
