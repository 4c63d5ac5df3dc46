"""The appends of a group that are not committed yet, and the responses that wait for them. Pure.

No response goes out before everything that it depends on is committed (rule 21). One that needs no record of its own
waits for the last append that is still on its way.
"""

from collections.abc import Callable, Iterable
from typing import Any

from ....proto.errors import ErrorCode
from ...coordination.append_errors import error_of_append
from ...coordination.effects import Append, Effects, Reply, StateMachine, StateRecord, Ticket, Token

type Refuse = Callable[[ErrorCode], Any]
"""Makes the response to a request whose append failed."""


class PendingAppends[Change]:
    """Each append has a `Change`: what the group needs to take it up when it is in the log. False if there are none."""

    def __init__(self) -> None:
        self._pending: dict[Token, tuple[Change, list[tuple[Ticket, Any, Refuse]]]] = {}  # in order
        self._last_token = 0

    def __bool__(self) -> bool:
        return bool(self._pending)

    def __getitem__(self, token: Token) -> Change:
        return self._pending[token][0]

    def append(self, change: Change, records: Iterable[StateRecord], successor: StateMachine | None = None) -> Effects:
        """Returns the effect that writes the records."""
        self._last_token += 1
        token = Token(self._last_token)
        self._pending[token] = change, []
        return [Append(token, tuple(records), successor)]

    def then(self, appends: Effects, ticket: Ticket, result: object, refuse: Refuse) -> Effects:
        """Replies once these appends and all before them are committed."""
        if not self._pending:
            return [Reply(ticket, result)]
        next(reversed(self._pending.values()))[1].append((ticket, result, refuse))
        return appends

    def committed(self, token: Token) -> Effects:
        """Ends the append, and replies to those who waited for it."""
        return [Reply(ticket, result) for ticket, result, _ in self._pending.pop(token)[1]]

    def failed(self, token: Token, error: ErrorCode) -> Effects:
        """Ends the append, and refuses those who waited for it."""
        client_error = error_of_append(error)
        return [Reply(ticket, refuse(client_error)) for ticket, _, refuse in self._pending.pop(token)[1]]
