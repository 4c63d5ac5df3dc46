"""A fault as a value: which requests it is aimed at, and what happens to them. Pure."""

from dataclasses import dataclass, fields
from typing import Final, Literal, TypedDict, get_args

from .api_errors import REQUEST_ERRORS
from .registry_apis import REGISTRY_APIS
from .seen_request import SeenRequest

InterruptionKind = Literal[
    "kill",
    "evict",
    "rebalance",
    "kill_broker",
    "lose_broker",
    "move_leader",
    "move_coordinator",
    "bad_record",
    "second_copy",
]
ActionKind = Literal[
    "error",
    "lose_request",
    "lose_response",
    "no_response",
    "delay",
    "outage",
    "late",
    "throttle",
    "hold",
    InterruptionKind,
]
_ENDS_BY_ITSELF: Final = frozenset(
    ["error", "lose_request", "lose_response", "no_response", "delay", "outage", "late", "throttle"]
)
BUCKET: Final = "Bucket"
"""Stands for an API in the faults of a broker's calls to its bucket. Faults without an API do not hit those."""
BUCKET_FAULTS: Final = {"lose_request": "down", "delay": "slow", "error": "damage", "lose_response": "lose_response"}
"""The kinds of actions that apply to them, and their names in `klamm.bucket`."""


class RequestFilter(TypedDict, total=False):
    """The filters that select requests, besides their API."""

    topic: str | None
    partition: int | None
    group: str | None
    transactional_id: str | None
    subject: str | None
    client: str | None
    user: str | None
    broker: int | None


@dataclass(frozen=True, slots=True, kw_only=True)
class Selector:
    """The requests that a fault is aimed at. None matches everything. Counts hold for the whole cluster."""

    api: str | None = None
    """The name of an API, such as "Produce"."""
    topic: str | None = None
    """A topic that the request names, alone or among others."""
    partition: int | None = None
    """The number of a partition that the request names, alone or among others."""
    group: str | None = None
    """The group that the request names."""
    transactional_id: str | None = None
    """The transactional id that the request names."""
    subject: str | None = None
    """The subject of a request to the schema registry."""
    client: str | None = None
    """The client id of the sender."""
    user: str | None = None
    """The user that the sender has logged in as."""
    broker: int | None = None
    """The id of the broker that receives the request."""
    nth: int = 1
    """The first matching request that is hit, counted from 1 since the fault was added."""
    times: int | None = 1
    """How many requests are hit. None: all from the nth on."""
    rate: float = 1.0
    """The share of those requests that is hit, drawn from `seed`."""
    seed: int = 0
    """The seed of the random choices for `rate`."""

    @property
    def is_for_registry(self) -> bool:
        """True if a fault hits requests to the schema registry. Otherwise it hits those to brokers."""
        return self.api in REGISTRY_APIS or self.subject is not None

    def matches(self, request: SeenRequest) -> bool:
        """Returns True if the request matches the filters. `nth`, `times` and `rate` are not considered."""
        return (
            self.api in (None, request.api)
            and self.broker in (None, request.broker)
            and self.client in (None, request.client)
            and self.user in (None, request.user)
            and self.subject in (None, request.subject)
            and self.group in (None, request.group)
            and self.transactional_id in (None, request.transactional_id)
            and (
                (self.topic is None and self.partition is None)
                or any(self.selects(partition.topic, partition.partition) for partition in request.partitions)
            )
        )

    def selects(self, topic: str | None, partition: int | None) -> bool:
        """Returns True if the fault is aimed at this part of a request.

        A part that names only a topic covers all its partitions.
        """
        return self.topic in (None, topic) and (partition is None or self.partition in (None, partition))

    def as_code(self) -> str:
        """Returns the selector as code, such as `klamm.on("Produce", nth=2)`."""
        return f"klamm.on({_arguments(self, positional=('api',))})"


@dataclass(frozen=True, slots=True, kw_only=True)
class Action:
    """What happens to a request that is hit."""

    kind: ActionKind
    """The name of a method of `FaultTarget`, such as "lose_response"."""
    after_work: bool = False
    """Whether the broker does what was asked, so that the fault hits only the response."""
    error: str | None = None
    """Kafka's name of the error. For the schema registry, an HTTP status or an error code."""
    whole_response: bool = False
    """The error is given for the response, not for its partitions."""
    seconds: float | None = None
    """For `delay`, `outage`, `late`, `throttle` and `kill`: their time in seconds."""
    record: str | None = None
    """For `bad_record`: its kind."""

    @property
    def interrupts(self) -> bool:
        """True if the broker holds the request while the kit kills a process, or the like."""
        return self.kind in get_args(InterruptionKind)

    @property
    def needs_program(self) -> bool:
        """True if it acts on a program that the kit has started."""
        return self.kind in ("kill", "second_copy")

    @property
    def holds(self) -> bool:
        """True if the broker keeps the request until the control server releases or drops it."""
        return self.kind not in _ENDS_BY_ITSELF

    @property
    def only_slows(self) -> bool:
        """True if other faults may hit the same request."""
        return self.kind in ("delay", "outage", "throttle")

    def hits_response(self, api: str) -> bool:
        """Returns True if the broker does the work before this happens.

        A refused fetch has no work that could be done.
        """
        if self.kind == "error" and api == "Fetch":
            return False
        return self.after_work or self.kind in ("lose_response", "no_response", "throttle")

    def as_code(self) -> str:
        """Returns the action as code, such as `error("NOT_COORDINATOR")`."""
        positional = ("record",) if self.interrupts else ("error", "seconds")
        return f"{self.kind}({_arguments(self, positional=positional, without='kind')})"


@dataclass(frozen=True, slots=True)
class FaultRule:
    """A fault. `klamm.on(...)` makes the selector, and the method that is called on it makes the action.

    Example:

        from klamm.client import Producer
        from klamm.testing import Action, FaultRule, Selector

        def test_a_fault_as_a_value(klamm):
            klamm.topic("invoices")
            rule = FaultRule(Selector(api="Produce"), Action(kind="lose_response"))
            fault = klamm.add_fault(rule)
            with Producer() as producer:
                producer.send("invoices", b"1").get()
            assert fault.hits == 1
    """

    selector: Selector
    """The requests to hit."""
    action: Action
    """What happens to them."""

    @property
    def fails_whole_response(self) -> bool:
        """True if the error applies to the entire response, because the test asked for that or because it is never
        about a partition.
        """
        return self.action.whole_response or self.action.error in REQUEST_ERRORS

    def fails(self, topic: str | None, partition: int | None) -> bool:
        """Returns for `error`: True if this part of a request gets it."""
        return self.fails_whole_response or self.selector.selects(topic, partition)

    def as_code(self) -> str:
        """Returns the line that adds this fault in a test, such as `klamm.on("Produce", nth=2).lose_response()`."""
        if self.selector.api == BUCKET and self.action.kind in BUCKET_FAULTS:
            argument = self.selector.topic or self.action.seconds
            return f"klamm.bucket.{BUCKET_FAULTS[self.action.kind]}({_literal(argument) if argument else ''})"
        return f"{self.selector.as_code()}.{self.action.as_code()}"


def _arguments(value: Selector | Action, positional: tuple[str, ...], without: str = "") -> str:
    """Returns the fields that differ from their defaults, as the arguments of a call."""
    changed = {
        field.name: getattr(value, field.name) for field in fields(value) if getattr(value, field.name) != field.default
    }
    changed.pop(without, None)
    first = [_literal(changed.pop(name)) for name in positional if name in changed]
    return ", ".join((*first, *(f"{name}={_literal(given)}" for name, given in changed.items())))


def _literal(value: object) -> str:
    text = repr(value)
    return f'"{text[1:-1]}"' if isinstance(value, str) and '"' not in value else text
