"""The programs that a kit runs: their environment, their end with the test, and their part of its report."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from typing import Final

from ..deploy.machine.errors import DeployError
from ..faults.seen_request import SeenRequest
from ..proto.errors import KafkaError
from .kit_client import KitClient
from .moved_time import MovedTime
from .program import Command, Program, ProgramError
from .waiting import wait_for

_USUAL_TIMEOUT_SECONDS: Final = 60
"""The clients' default for `transaction.timeout.ms`."""


class Programs:
    """The programs of one kit."""

    def __init__(self, client: KitClient, time: MovedTime, variables: Callable[[], Mapping[str, str]]) -> None:
        self._client, self._time, self._variables = client, time, variables
        self.all: list[Program] = []
        self._kept: list[Program] = []
        client.waits.checks.append(self._check)

    def run(
        self, command: Command, *, restart: bool, env: Mapping[str, object] | None, cwd: str | os.PathLike[str] | None
    ) -> Program:
        """See `Kit.run`."""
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
        """The program that has sent a request, or else any that runs. Those that are restarted are preferred."""
        running = [each for each in self.all if each.is_running]
        running = [each for each in running if each.restarts_after_crash] or running
        senders = [each for each in running if request.port in each.ports()] if len(running) > 1 else []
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
        """The crashes after which a program has stayed down."""
        for program in self.all:
            try:
                program.check()
            except ProgramError as error:
                yield str(error)

    def outputs(self) -> Iterator[tuple[str, str]]:
        """A title and the last output of each program."""
        return ((f"Output of `{program.name}`", program.last_output()) for program in self.all)

    def _close(self, programs: list[Program]) -> None:
        self.all = [program for program in self.all if program not in programs]
        for program in programs:
            program.close()

    def _check(self) -> None:
        __tracebackhide__ = True
        for program in self.all:
            program.check()

    def _fault_hits(self) -> int:
        try:
            return sum(fault.hits for fault in self._client.cluster.control.faults())
        except DeployError:  # the cluster of `Kit.attach` was stopped
            return 0

    def _end_sessions(self) -> None:
        """Spares the test the wait for the timeouts of a process that has ended.

        A transaction with a longer timeout than usual is meant to outlast a restart: Flink commits it from its
        checkpoint, and would lose its records if it were aborted. So then only the usual timeout passes.
        """
        # A test may have broken the cluster. The sessions then end by themselves.
        with contextlib.suppress(DeployError, KafkaError):
            if wait_for(self._longest_transaction_timeout_s, "the open transactions", 5) > _USUAL_TIMEOUT_SECONDS:
                self._time.advance(seconds=_USUAL_TIMEOUT_SECONDS, timeout_s=5)
            else:
                self._time.end_dead_sessions(timeout_s=5)

    def _longest_transaction_timeout_s(self) -> float:
        if not any(each.transactional_id for each in self._client.requests()):
            return 0
        admin = self._client.admin
        found = admin.describe_transactions(each.transactional_id for each in admin.list_transactions(("Ongoing",)))
        return max((each.transaction_timeout_ms / 1000 for each in found.values()), default=0)
