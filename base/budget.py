"""The one rule by which brokers, the registry and the console limit what clients can make them hold. Pure.

A budget has a limit for all users together, and a user may hold at most `factor` times as much as is still free. So a
lone user gets a fixed part of the limit (half, with the factor 1), shares shrink as more users compete, and some
is left for a new user. Switches share their packet buffers in this way (Choudhury and Hahne, "Dynamic queue length
thresholds", 1998). docs/security/memory.md lists the budgets.

Do not refuse or pause a client because of a budget's total without asking the budget: one user could then stop all.
"""

import logging
from collections import Counter
from collections.abc import Callable, Mapping
from typing import Any, Final, Literal, override

type Action = Literal["paused", "refused", "closed"]

ACTIONS: Final[tuple[Action, ...]] = ("paused", "refused", "closed")
_UNFAIR_RATIO: Final = 8
"""A user who holds this many times as much as another one wants loses holders, so that the other can be served."""
_LOG_SECONDS: Final = 10.0


class _Repetitions(logging.Filter):
    """Clients cause these lines, so each buffer and action gets only one in an interval."""

    def __init__(self) -> None:
        super().__init__()
        self.logged_s: dict[object, float] = {}

    @override
    def filter(self, record: logging.LogRecord) -> bool:
        kind = tuple(record.args or ())[:2]
        if 0 <= record.created - self.logged_s.get(kind, 0.0) < _LOG_SECONDS:
            return False
        self.logged_s[kind] = record.created
        return True


logger = logging.getLogger(__name__)
logger.addFilter(_Repetitions())


class Budget[Holder]:
    """Counts bytes or things. Each holder, such as a connection, belongs to one user: a principal, or an address."""

    def __init__(
        self,
        name: str,
        limit: int,
        *,
        factor: int = 1,
        others_max: int | None = None,
        close: Callable[[Holder, str], object] | None = None,
        order: Callable[[Holder], Any] | None = None,
    ) -> None:
        """Creates an empty budget.

        :param others_max: a user may take nothing while the other users together hold more than this. It keeps the
            total well below a limit that is only so high because one user's share must hold the largest request.
        :param close: ends a holder, for the given reason. Without it, users are only paused or refused.
        :param order: the lowest of a user's holders is closed first; by default, the largest
        """
        self.name: Final = name
        self.limit = limit
        self.factor: Final = factor
        self.total = 0
        self.actions: Final[Counter[Action]] = Counter()
        self._others_max = others_max
        self._close = close
        self._order = order
        self._user_of: dict[Holder, str] = {}
        self._holders: dict[str, dict[Holder, int]] = {}  # by user, the oldest first
        self._held: dict[str, int] = {}

    def set(self, holder: Holder, user: str, amount: int) -> None:
        """Records what a holder has now, whether or not it fits. 0 forgets the holder."""
        earlier = self._user_of.get(holder)
        if earlier is not None and (earlier != user or not amount):
            self.release(holder)
        if amount:
            holders = self._holders.setdefault(user, {})
            change = amount - holders.get(holder, 0)
            self._user_of[holder] = user
            holders[holder] = amount
            self._held[user] = self._held.get(user, 0) + change
            self.total += change

    def add(self, holder: Holder, user: str, change: int) -> None:
        """Changes a holder's amount by a difference.

        See `set`. A holder that was closed may still give back what it had.
        """
        self.set(holder, user, max(0, self.amount_of(holder) + change))

    def release(self, holder: Holder) -> None:
        """Forgets a holder, if it is known."""
        user = self._user_of.pop(holder, None)
        if user is not None:
            amount = self._holders[user].pop(holder)
            self.total -= amount
            self._held[user] -= amount
            if not self._holders[user]:
                del self._holders[user], self._held[user]

    def amount_of(self, holder: Holder) -> int:
        user = self._user_of.get(holder)
        return 0 if user is None else self._holders[user][holder]

    def held_by(self, user: str) -> int:
        return self._held.get(user, 0)

    def holders_of(self, user: str) -> Mapping[Holder, int]:
        return self._holders.get(user, {})

    def available(self, user: str) -> int:
        """Returns how much more the user may take. It is negative if the user holds more than its share."""
        # With the 1, a lone user can have all of a limit of a few things.
        return (self.factor * (self.limit - self.total + 1) - self._held.get(user, 0)) // (self.factor + 1)

    @property
    def is_exceeded(self) -> bool:
        """True if some user holds more than its share."""
        return self.total > self.factor * (self.limit - self.total) and self.available(self.largest_user()) < 0

    def admits(self, user: str, amount: int) -> bool:
        """Returns whether the user may take this much more. If necessary, closes holders of users that have far more.

        A user who holds nothing may take all that is free, so that one large request can always be served.
        """
        while not self._fits(user, amount):
            if not self.can_make_room(user, amount):
                return False
            self._close_one_of(self.largest_user())
        return True

    def can_make_room(self, user: str, amount: int) -> bool:
        """Returns True if some user has far more than this one wants, so that `admits` would close its holders."""
        largest_amount = self.held_by(self.largest_user())
        return self._close is not None and largest_amount > _UNFAIR_RATIO * (self.held_by(user) + amount)

    def take(self, holder: Holder, user: str, amount: int) -> bool:
        """Adds the amount if `admits` allows it. Otherwise reports a refusal, and returns False."""
        if not self.admits(user, amount):
            self.report("refused", user)
            return False
        self.add(holder, user, amount)
        return True

    def shed(self) -> None:
        """Closes holders, always of the user who has the most, until every user is within its share."""
        while self.is_exceeded:
            self._close_one_of(self.largest_user())

    def close(self, holder: Holder) -> None:
        """Closes a holder, and forgets it at once."""
        assert self._close is not None
        user = self._user_of[holder]
        self.report("closed", user)
        self.release(holder)
        self._close(holder, f"{user} holds too much of {self.name}")

    def report(self, action: Action, user: str, *, shown_as: str = "") -> None:
        """Counts and logs that the limit has acted on a user. `shown_as` replaces `user` in the log."""
        self.actions[action] += 1
        message = "client_limit_reached buffer=%s action=%s user=%r held=%d total=%d limit=%d"
        logger.warning(message, self.name, action, shown_as or user, self.held_by(user), self.total, self.limit)

    @property
    def configured_limit(self) -> int:
        """The limit as the operator has set it."""
        return self.limit

    def name_of(self, user: str) -> str:
        """Returns what an operator calls this user, or "" if that is not known."""
        return user

    def largest_user(self) -> str:
        """Returns the user who holds the most, or "" if nobody holds anything."""
        return max(self._held, key=self._held.__getitem__, default="")

    def _fits(self, user: str, amount: int) -> bool:
        held = self.held_by(user)
        if self._others_max is not None and self.total - held > self._others_max:
            return False
        return amount <= self.available(user) or (not held and amount <= self.limit - self.total)

    def _close_one_of(self, user: str) -> None:
        holders = self._holders[user]
        self.close(min(holders, key=self._order or (lambda holder: -holders[holder])))
