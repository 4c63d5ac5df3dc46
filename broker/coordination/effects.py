"""The effects that a state machine returns to its coordinator, and the callbacks that report their results. Pure.

A state machine decides; the shard that it belongs to (`shard.py`) acts. Each call returns effects, which are carried
out in order:

    Reply(ticket, answer)       hand the answer to the request that waits with this ticket
    Append(token, records)      write the records to the shard's partition, as one batch; with a `successor`, that state
                                machine takes the place of this one as soon as they are in the leader's log

After an Append the shard calls back, in exactly one of these ways:

    appended(token)             the batch is in the leader's log. It stays there while this leadership lasts, so the
                                state machine takes up its new state now, and builds its next decisions on it
    then committed(token, now)  every replica in sync has the batch: answers may go out (rule 21)
    or   failed(token, error, now)
                                without `appended`, nothing was written. After `appended`, nobody knows whether the
                                batch stays: the waiting clients are told to try again, the state remains as in the log

A state machine whose successor has taken over is still told what became of its appends, so that it can answer the
requests that wait for them. It appends nothing more.

When the leadership of the partition is lost, the shard answers NOT_COORDINATOR to every waiting request and drops its
state machines. The next coordinator builds them from the records.
"""

from dataclasses import dataclass, field
from typing import Any, NewType, Protocol

from ...proto.errors import ErrorCode

Ticket = NewType("Ticket", int)
"""Names one waiting request. Chosen by the shard; each is answered exactly once."""
Token = NewType("Token", int)
"""Names one append. Chosen by the state machine, and unique within it."""


@dataclass(slots=True, unsafe_hash=True)
class StateRecord:
    """One record of a state topic. The last record of a key counts; a `value` of None is a tombstone.

    Do not change one. It is not frozen only because that would triple the time to create it.
    """

    key: bytes
    value: bytes | None
    account: str = field(default="", compare=False)  # set when it is appended; see `ledger.py`


@dataclass(frozen=True, slots=True)
class Reply:
    ticket: Ticket
    response: Any  # of the type that belongs to the request


@dataclass(frozen=True, slots=True)
class Append:
    token: Token
    records: tuple[StateRecord, ...]
    successor: StateMachine | None = None


type Effect = Reply | Append
type Effects = list[Effect]


class StateMachine(Protocol):
    """What a shard needs of everything that it keeps by key. Times are the clock's monotonic time in ms."""

    def next_deadline_ms(self) -> int | None:
        """Returns when `tick` next has something to do. May be too early, never too late."""

    def tick(self, now_ms: int) -> Effects:
        """Carries out what time demands, such as the end of a session."""

    def appended(self, token: Token) -> None: ...

    def committed(self, token: Token, now_ms: int) -> Effects: ...

    def failed(self, token: Token, error: ErrorCode, now_ms: int) -> Effects: ...

    def forget_ticket(self, ticket: Ticket) -> None:
        """Forgets the ticket of a client that no longer waits."""
