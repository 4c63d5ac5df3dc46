"""Counts the memory that each user occupies in a coordinator. Pure.

A coordinator keeps what the last record of each key says. So the memory is estimated from these records, in the same
way for every kind of state, and each record counts for the user on whose behalf it was written. The record names that
user's account in a header, so the next coordinator arrives at the same figures. Records without the header share
the account "".
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Sequence
from functools import lru_cache
from hashlib import blake2b
from itertools import chain
from typing import Final, override

from ...base.budget import Budget
from ...proto.identifiers import ProducerId
from ...proto.records.transaction_marker import TransactionMarker
from .effects import StateRecord
from .keys import id_in_key
from .replay import LogRecord
from .waiting_commits import WaitingCommits

RECORD_BYTES: Final = 500
"""An estimate of the memory that the objects for a record take besides its key and value."""
PARSED_FACTOR: Final = 16
"""An estimate of how much a value grows when its lists of names and numbers become objects."""
_SHARE_FACTOR: Final = 9
_ACCOUNT_BYTES: Final = 8

type Charge = tuple[str, int]
"""An account, and a number of bytes."""
_NO_CHARGE: Final[Charge] = ("", 0)


@lru_cache(4_096)
def account_of(user: str) -> str:
    """Returns a digest of the user's name. Its fixed length keeps the size of a batch independent of who writes it."""
    return blake2b(user.encode(errors="replace"), digest_size=_ACCOUNT_BYTES).hexdigest() if user else ""


class StateBudget(Budget[Hashable]):
    """A budget, by account, for state that must not be dropped. A lone user gets nine tenths of it.

    A coordinator must take over whatever its predecessor has stored, even beyond the limit. The limit then rises for a
    while, so that users who hold little are still served.
    """

    def __init__(self, name: str, limit: int) -> None:
        super().__init__(name, limit, factor=_SHARE_FACTOR)
        self._configured_limit = limit
        self._reserve = limit // (_SHARE_FACTOR + 1)
        self._names: dict[str, str] = {}  # of the accounts that hold something, once their users have been active

    @property
    @override
    def configured_limit(self) -> int:
        return self._configured_limit

    @override
    def name_of(self, user: str) -> str:
        return self._names.get(user, "")

    def allows(self, account: str, growth: int, user: str = "") -> bool:
        """Returns whether the account may grow by this much. A refusal is reported, with the user's name if known."""
        if user and account in self._held:
            self._names[account] = user
        if growth <= 0 or growth <= self.available(account):
            return True
        self.report("refused", account, shown_as=user)
        return False

    def charge(self, holder: Hashable, account: str, change: int) -> None:
        """Changes a holder's amount. Growth beyond the account's share takes nothing away from the others."""
        if change > max(self.available(account), 0):
            self.limit += change
        self.add(holder, account, change)
        self._lower_limit()

    @override
    def release(self, holder: Hashable) -> None:
        account = self._user_of.get(holder)
        super().release(holder)
        if account is not None and account not in self._held:
            self._names.pop(account, None)
        self._lower_limit()

    def _lower_limit(self) -> None:
        self.limit = max(self._configured_limit, min(self.limit, self.total + self._reserve))

    def restore_reserve(self) -> None:
        """Leaves as much free as a lone user would, after stored state has been taken over."""
        self.limit = max(self._configured_limit, self.total + self._reserve)

    def is_crowded_by(self, account: str) -> bool:
        """Returns True if over half of the budget is used, and the account holds at least half of the average."""
        return self.total > self._configured_limit // 2 and 2 * self.held_by(account) * len(self._held) >= self.total


class Ledger:
    """The charges for the records of one shard. They count in the budget between `open` and `close`."""

    def __init__(self, budget: StateBudget, value_factor: Callable[[bytes], int]) -> None:
        """Creates an empty ledger.

        :param value_factor: returns, for a key, the memory that each byte of its value takes
        """
        self._budget = budget
        self._value_factor = value_factor
        self._is_open = False
        self._totals: Counter[str] = Counter()  # by account
        self._charges: dict[bytes, Charge] = {}
        # A record in a transaction is charged beside the one that it may replace, until the transaction ends.
        self._in_transactions: dict[ProducerId, dict[bytes, Charge]] = {}
        self._waiting: WaitingCommits[bytes, Charge] = WaitingCommits()

    def open(self) -> None:
        """Adds what was loaded to the budget, whether or not it fits."""
        self._is_open = True
        for account, size in self._totals.items():
            self._budget.set((self, account), account, size)

    def close(self) -> None:
        """Forgets all records, and gives their memory back."""
        self._is_open = False
        for account in self._totals:
            self._budget.release((self, account))
        self._totals.clear()
        self._charges.clear()
        self._in_transactions.clear()
        self._waiting = WaitingCommits()

    def accounts(self) -> Iterator[tuple[str, str]]:
        """Yields the group id or transactional id of each record, and its account."""
        for charges in chain(self._in_transactions.values(), [self._charges]):
            for key, (account, _) in charges.items():
                yield id_in_key(key), account

    def allows(self, records: Sequence[StateRecord], producer_id: ProducerId | None, account: str, user: str) -> bool:
        """Returns True if the records fit into the account's share, or take no more than those that they replace."""
        charges = self._charges if producer_id is None else self._in_transactions.get(producer_id, {})
        growth = 0
        for key, record in {record.key: record for record in records}.items():
            growth += self._size_of(record) - charges.get(key, _NO_CHARGE)[1]
        return self._budget.allows(account, growth, user)

    def with_account(self, record: StateRecord, account: str) -> StateRecord:
        """Returns the record as it is written for this account.

        A user without room may replace another user's record, but does not take over its charge. Otherwise two users
        could take turns until nothing is free.
        """
        old_account, old_size = self._charges.get(record.key, _NO_CHARGE)
        if account != old_account and self._budget.available(account) < self._size_of(record) <= old_size:
            account = old_account
        return record if account == record.account else StateRecord(record.key, record.value, account)

    def enter(self, record: StateRecord | LogRecord, position: int, producer_id: ProducerId | None) -> None:
        """Charges a record that is in the log. With a producer id, it belongs to that producer's open transaction."""
        charge = (record.account, self._size_of(record))
        if producer_id is None:
            self._waiting.drop(record.key)
            self._replace(self._charges, record.key, charge)
        else:
            self._waiting.add(producer_id, record.key, position, charge)
            self._replace(self._in_transactions.setdefault(producer_id, {}), record.key, charge)

    def end_transaction(self, marker: TransactionMarker) -> None:
        """Keeps the charges for the records that the marker commits, and gives back the others."""
        for account, size in self._in_transactions.pop(marker.producer_id, {}).values():
            self._add(account, -size)
        for key, charge in self._waiting.end(marker.producer_id, commits=marker.commits):
            self._replace(self._charges, key, charge)

    def _size_of(self, record: StateRecord | LogRecord) -> int:
        if record.value is None:
            return 0
        key_bytes = 2 * len(record.key)  # the ledger has a copy
        return RECORD_BYTES + key_bytes + self._value_factor(record.key) * len(record.value)

    def _replace(self, charges: dict[bytes, Charge], key: bytes, charge: Charge) -> None:
        account, size = charge
        old_account, old_size = charges.pop(key, _NO_CHARGE)
        if size:
            charges[key] = charge
        if size == old_size and account == old_account:
            return
        if size and old_size and account != old_account:
            # The same memory only changes hands, which must neither raise nor lower the limit.
            limit = self._budget.limit
            self._add(old_account, -old_size)
            self._add(account, old_size)
            self._budget.limit = limit
        self._add(account if size else old_account, size - old_size)

    def _add(self, account: str, change: int) -> None:
        if not change:
            return
        self._totals[account] += change
        if not self._totals[account]:
            del self._totals[account]
        if self._is_open:
            self._budget.charge((self, account), account, change)
