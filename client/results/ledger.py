"""The failed records of one producer that the program does not know of, and who gets their errors (rule 3)."""

from functools import partial
from typing import NamedTuple

from ...proto.errors import KafkaError
from ...proto.identifiers import TopicPartition
from .accounts import Account, Count, Failure, continued, lock, withdraw_one
from .batch_owners import BatchOwners
from .owners import Opener, Owner, Watches


class Ledger:
    """Any thread can use it. Owners keep it after its producer is closed, so it does not refer to that."""

    def __init__(self, opener: Opener) -> None:
        self.opener = opener
        self.is_closed = False
        self._totals: dict[type, Count] = {}  # those of all owners, by the class of the error

    @property
    def has_unreported(self) -> bool:
        """True if `close` would raise an error."""
        with lock:
            return any(total.records for total in self._totals.values())

    def watches_of(self, owner: Owner | None) -> Watches:
        """Returns the consumers whose results the owner's records are."""
        if owner is not None and any(not watch.is_closed for watch in owner.watches):
            return owner.watches
        return self.opener.watches

    def note_sender(self, owner: Owner) -> None:
        """Notes that an owner sends its first record through this producer."""
        with lock:
            # A thread can outlive any number of producers.
            owner.accounts = {ledger: kept for ledger, kept in owner.accounts.items() if not ledger.is_closed}
            owner.accounts[self] = {}

    def account_for(self, owner: Owner | None, failure: Failure) -> Account:
        """Returns where a failure is counted. Without an owner, only `close` raises it. Needs the lock."""
        error_class = type(failure.error)
        total = self._totals[error_class] = continued(self._totals.get(error_class), failure)
        accounts = {} if owner is None else owner.accounts.setdefault(self, {})
        for_owner, for_opener = accounts.get(error_class, (None, None))
        accounts[error_class] = Account(continued(for_owner, failure), continued(for_opener, failure, total))
        return accounts[error_class]

    def dismiss(self) -> None:
        """Keeps `close` from raising the failures so far, because the program has learned of them."""
        self._totals = {}

    def raise_in_flush(self, caller: Owner) -> None:
        """Raises what `flush` must. A caller that has sent nothing can only mean the records of others."""
        self.raise_unreported(caller, of_all=self not in caller.accounts or self.opener.is_owner(caller))

    def raise_unreported(self, caller: Owner | None, *, of_all: bool = True) -> None:
        """Raises the error of a record that the caller has not learned of, if there is one.

        :param of_all: also for the records of others that nobody has learned of. Their own `flush` still raises them.
        """
        with lock:
            reported = [] if caller is None else [*self._take_own(caller), *self._take_results(caller, of_all)]
            if of_all:
                reported += [(total.first, total.records) for total in self._totals.values() if total.records]
                self.dismiss()
        if reported:
            (topic, partition), error, _ = reported[0][0]
            error.add_note(
                f"This is the error of a record for topic {topic!r}, partition {partition}. "
                f"Failed records whose futures the program has not asked: {sum(records for _, records in reported)}."
            )
            raise error.with_traceback(None)

    def _take_own(self, caller: Owner) -> list[tuple[Failure, int]]:
        for watch in {*caller.watches, *self.opener.watches}:
            watch.settle(caller, self, caller)
        accounts = caller.accounts.get(self, {})
        own = [(count.first, count.records) for count, _ in accounts.values() if count.records]
        while accounts:
            for count in accounts.popitem()[1]:
                count.clear()
        return own

    def _take_results(self, caller: Owner, of_all: bool) -> list[tuple[Failure, int]]:
        """Settles the lost results of others that the caller's reads raise for. Nothing else could end that."""
        results: dict[Owner, list[tuple[Failure, int]]] = {}
        for watch in caller.reads:
            for owner in watch.failed_owners() if of_all else watch.due_owners(caller):
                if lost := watch.settle(owner, self, caller):
                    results[owner] = lost
                    for account in owner.accounts.get(self, {}).values():
                        account.for_opener.clear()
        return [entry for lost in results.values() for entry in lost]


class FailedBatch(NamedTuple):
    """A batch that has failed. Its futures keep this object, and with it the way to the counts of their records."""

    ledger: Ledger
    owners: BatchOwners
    partition: TopicPartition
    error: KafkaError
    concerns_owners: bool
    """False if a transaction, or other code of Klamm, answers for the records."""

    def enter(self, indexes: range, *, can_be_asked: bool) -> None:
        """Enters records into the ledger, and tells the consumers whose results they are."""
        with lock:
            for run, own in self.owners.runs_of(indexes):
                owner = run.owner if self.concerns_owners else None
                failure = Failure(self.partition, self.error, run.sent_s)
                counts = list(self.ledger.account_for(owner, failure))
                if owner is not None:
                    watches = self.ledger.watches_of(owner)
                    counts += filter(None, (watch.count_for(owner, self.ledger, failure) for watch in watches))
                for count in counts:
                    count.add(len(own))
                withdraw = partial(withdraw_one, counts)
                for index in own if can_be_asked else ():
                    self.owners.when_asked(index, withdraw)

    def note_raised(self, index: int, caller: Owner | None) -> None:
        """Notes that the future of a record raises the error in the caller."""
        if self.concerns_owners:
            [(run, _)] = self.owners.runs_of(range(index, index + 1))
            for watch in self.ledger.watches_of(run.owner):
                watch.note_future_error(caller, Failure(self.partition, self.error, run.sent_s))
