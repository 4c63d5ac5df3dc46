"""What `klamm.on(...)` returns: requests that are selected, and a method for each thing that can happen to them."""

from typing import Any, Protocol, TypeVar, override  # noqa: TID251

from ..deploy.control.rule_check import check_selector
from ..faults.fault_rule import Action, FaultRule, Selector
from .bad_record import VALUES, BadValue
from .program import AsyncProgram, Program

Added = TypeVar("Added", covariant=True)


class _Add(Protocol[Added]):
    def __call__(self, rule: FaultRule, program: Program | None = None) -> Added: ...


class FaultTarget[Added]:
    """What `Kit.on` returns. Each method adds a `Fault` and returns it. It is in force on all brokers by then.

    The methods raise ValueError for a fault that could never fire, or that Kafka never shows.

    Example:

        from klamm.client import Producer

        def test_the_producer_retries(klamm):
            invoices = klamm.topic("invoices")
            klamm.on("Produce", topic="invoices", times=2).error("NOT_ENOUGH_REPLICAS")
            with Producer() as producer:
                producer.send("invoices", b"1").get()
            assert len(invoices.records()) == 1
    """

    def __init__(self, selector: Selector, add: _Add[Added]) -> None:
        __tracebackhide__ = True
        check_selector(selector)
        self._selector = selector
        self._add = add
        self.is_used = False
        """False until an action is called."""

    @override
    def __repr__(self) -> str:
        return self._selector.as_code()

    def error(self, name: str | int, *, after_work: bool = False, whole_response: bool = False) -> Added:
        """Responds with an error, instead of doing what was asked.

        A client that is too old for the error gets what Kafka would send it, such as INVALID_PRODUCER_EPOCH for
        PRODUCER_FENCED. If there is no such error, the fault skips the request. With acks=0, the connection closes.
        After an error that an idempotent producer retries, its later batches get it too, until it sends the first
        again.

        :param name: Kafka's name of the error, such as "NOT_LEADER_OR_FOLLOWER". For the schema registry, give an HTTP
            status such as 503, or one of its error codes such as 40901.
        :param after_work: whether the broker does what was asked, and still responds with the error
        :param whole_response: whether the whole request gets the error, as it always does with errors about a group or
            a producer. Otherwise only the selected partitions get it, and the others are served.
        :raises ValueError: no API was selected, or Kafka never gives this error for it
        """
        __tracebackhide__ = True
        error: Any = str(name) if self._selector.is_for_registry else name  # for brokers, a number is refused
        return self._aim(Action(kind="error", error=error, after_work=after_work, whole_response=whole_response))

    def lose_request(self) -> Added:
        """Closes the connection, and does nothing else."""
        return self._aim(Action(kind="lose_request"))

    def lose_response(self) -> Added:
        """Does what was asked, and closes the connection in place of the response."""
        return self._aim(Action(kind="lose_response"))

    def no_response(self) -> Added:
        """Does what was asked, and stays silent on this connection until the client closes it."""
        return self._aim(Action(kind="no_response"))

    def delay(self, seconds: float, *, after_work: bool = False) -> Added:
        """Delays the request. The work is done even if the client has disconnected by then.

        :param seconds: how long to wait
        :param after_work: whether to do the work at once, and delay only the response
        :raises ValueError: `seconds` is negative
        """
        __tracebackhide__ = True
        return self._aim(Action(kind="delay", seconds=seconds, after_work=after_work))

    def outage(self, seconds: float) -> Added:
        """Makes all selected requests wait, on all brokers, from the first of them until the time is over.

        Unlike with `delay`, a client cannot get through by trying again, and a request is lost if its client
        disconnects in the meantime.

        :param seconds: how long the outage lasts
        :raises ValueError: `seconds` is negative, or the requests were selected with `times` or `rate`
        """
        __tracebackhide__ = True
        return self._aim(Action(kind="outage", seconds=seconds))

    def late(self, seconds: float = 0.5) -> Added:
        """Closes the connection at once, and does the work later, so that the client's next attempt can overtake it.

        :param seconds: how long to wait before the work
        :raises ValueError: `seconds` is negative
        """
        __tracebackhide__ = True
        return self._aim(Action(kind="late", seconds=seconds))

    def throttle(self, seconds: float) -> Added:
        """Responds with a throttle time, and pauses the connection for that long, as a quota does.

        :param seconds: the throttle time
        :raises ValueError: `seconds` is negative, or the requests are for the schema registry
        """
        __tracebackhide__ = True
        return self._aim(Action(kind="throttle", seconds=seconds))

    def hold(self, *, after_work: bool = False) -> Added:
        """Holds the request, like a breakpoint, until `release()` or `drop()`.

        :param after_work: whether to do the work at once, and hold only the response
        """
        return self._aim(Action(kind="hold", after_work=after_work))

    def kill(
        self, program: Program | AsyncProgram | None = None, *, after_work: bool = False, seconds: float | None = None
    ) -> Added:
        """Kills a program of `klamm.run`, and loses the request. The program is restarted as after a crash.

        :param program: the program to kill; by default, the sender of the request
        :param after_work: whether to do the work first, so that only the response is lost
        :param seconds: how long the program keeps running while the request is held; by default, it is killed at once
        :raises TypeError: `program` was not returned by `klamm.run`
        :raises ValueError: `seconds` is negative
        """
        __tracebackhide__ = True
        self.is_used = True
        if not isinstance(program, Program | AsyncProgram | None):
            raise TypeError(f"kill takes what klamm.run has returned, not {program!r}")
        rule = FaultRule(self._selector, Action(kind="kill", after_work=after_work, seconds=seconds))
        return self._add(rule, program.program if isinstance(program, AsyncProgram) else program)

    def second_copy(self) -> Added:
        """Lets a second copy of the sender, a program of `klamm.run`, take over while the request is held.

        The sender is removed from its group, as after a long stall. When the copy has nothing more to do, the request
        goes on, so the sender continues with partitions that it no longer owns. The copy then gets SIGTERM.
        """
        return self._aim(Action(kind="second_copy"))

    def evict(self) -> Added:
        """Removes the client from its group just before the work. A request without a group stands for all groups."""
        return self._aim(Action(kind="evict"))

    def rebalance(self) -> Added:
        """Begins a rebalance just before the work. A request without a group stands for all groups.

        The request waits up to 3.5 s for a heartbeat to tell the members.
        """
        return self._aim(Action(kind="rebalance"))

    def move_coordinator(self) -> Added:
        """Gives the group to another broker just before the work."""
        return self._aim(Action(kind="move_coordinator"))

    def move_leader(self) -> Added:
        """Gives the partition to another leader just before the work."""
        return self._aim(Action(kind="move_leader"))

    def kill_broker(self, *, after_work: bool = False) -> Added:
        """Kills the broker that has the request, and starts it again.

        :param after_work: whether the broker does the work first, so that only the response is lost
        """
        return self._aim(Action(kind="kill_broker", after_work=after_work))

    def lose_broker(self) -> Added:
        """Kills the broker like `kill_broker`, after it has worked for a moment without the others.

        What it acknowledges without them, for acks=1, is lost.
        """
        return self._aim(Action(kind="lose_broker"))

    def bad_record(self, kind: BadValue = "malformed") -> Added:
        """Writes a bad record ahead of those of a Produce request. For seeded records, see `Kit.bad_record`.

        :param kind: the record's value: "malformed", "null", "empty" or "no_fields" (`{}`)
        :raises ValueError: the selected API is not Produce, or there is no such kind
        """
        __tracebackhide__ = True
        self.is_used = True
        if self._selector.api != "Produce" or kind not in VALUES:
            raise ValueError(f'bad_record needs on("Produce") and one of {", ".join(VALUES)}')
        return self._aim(Action(kind="bad_record", record=kind))

    def _aim(self, action: Action) -> Added:
        __tracebackhide__ = True
        self.is_used = True
        return self._add(FaultRule(self._selector, action))
