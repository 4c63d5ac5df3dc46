"""The programs that a kit runs: their environment, their end with the test, and their part of its report."""

import os
import sys
from collections.abc import Callable, Iterator, Mapping

from ..deploy.machine.errors import DeployError
from ..faults.seen_request import SeenRequest
from ..proto.identifiers import TopicPartition
from .kit_client import KitClient
from .program import Command, Program, ProgramError
from .program_sessions import ProgramSessions


class Programs:
    """The programs of one kit."""

    def __init__(self, client: KitClient, variables: Callable[[], Mapping[str, str]]) -> None:
        self._client = client
        self._variables = variables
        self._sessions: ProgramSessions | None = None
        self.all: list[Program] = []
        self._kept: list[Program] = []
        client.waits.checks.append(self._check)
        client.reveal = self._reveal

    def run(
        self, command: Command, *, restart: bool, env: Mapping[str, object] | None, cwd: str | os.PathLike[str] | None
    ) -> Program:
        """Starts a program, as `Kit.run` describes."""
        # `.venv/bin/pytest` does not activate its environment, yet "python" must be the one with the test's packages.
        path = os.pathsep.join((os.path.dirname(sys.executable), os.environ.get("PATH", os.defpath)))
        variables = {**self.environment(), "PATH": path, **{name: str(value) for name, value in (env or {}).items()}}
        program = Program(
            command,
            env=variables,
            cwd=cwd or os.getcwd(),  # a restart must not depend on a later `chdir` of the test
            restart=restart,
            waits=self._client.waits,
            end_sessions=self._end_sessions,
            fault_hits=self._fault_hits,
        )
        if self._sessions is None and self._client.cluster.layout.is_testing:
            self._sessions = ProgramSessions(self._client, self._ports_by_pid)
        program.start()
        self.all = [*self.all, program]
        return program

    def environment(self) -> dict[str, str]:
        """Returns this process's variables together with the cluster's. Python's output is unbuffered, because a kill
        would lose the buffer.
        """
        variables = {**os.environ, "PYTHONUNBUFFERED": "1", **self._variables()}
        return {name: value for name, value in variables.items() if value or os.environ.get(name) == ""}

    def sender_of(self, request: SeenRequest) -> Program | None:
        """Returns the program that has sent a request, or else any that runs.

        Those that are restarted are preferred.
        """
        running = [program for program in self.all if program.is_running]
        running = [program for program in running if program.restarts_after_crash] or running
        senders = [program for program in running if request.port in program.ports()] if len(running) > 1 else []
        return next(iter(senders or running), None)

    def keep(self) -> Callable[[], None]:
        """Lets the programs that run now survive `end`, until the returned function is called."""
        kept = [program for program in self.all if program not in self._kept]
        self._kept += kept

        def release() -> None:
            self._kept = [program for program in self._kept if program not in kept]
            self._close(kept)

        return release

    def end(self, *, also_kept: bool = False) -> None:
        """Kills the programs, and forgets them."""
        self._close([program for program in self.all if also_kept or program not in self._kept])

    def problems(self) -> Iterator[str]:
        """Returns the crashes after which a program has stayed down."""
        for program in self.all:
            try:
                program.check()
            except ProgramError as error:
                yield str(error)

    def outputs(self) -> Iterator[tuple[str, str]]:
        """Returns a title and the last output of each program."""
        return ((f"Output of `{program.name}`", program.last_output()) for program in self.all)

    def _close(self, programs: list[Program]) -> None:
        self.all = [program for program in self.all if program not in programs]
        for program in programs:
            program.close()
        if self._sessions is not None and not self.all:
            self._sessions.close()
            self._sessions = None

    def _check(self) -> None:
        __tracebackhide__ = True
        for program in self.all:
            program.check()
        if (sessions := self._sessions) is not None:
            sessions.note_poll()

    def _fault_hits(self) -> int:
        try:
            return sum(fault.hits for fault in self._client.cluster.control.faults())
        except DeployError:  # the cluster of `Kit.attach` was stopped
            return 0

    def _end_sessions(self, pid: int) -> None:
        if (sessions := self._sessions) is not None:
            sessions.end_those_of(pid)

    def _reveal(self, partition: TopicPartition, can_wait: bool) -> bool:
        sessions = self._sessions
        return sessions is not None and sessions.reveal(partition, can_wait)

    def _ports_by_pid(self) -> dict[int, set[int]]:
        return {pid: program.ports() for program in self.all if (pid := program.pid) is not None}
