"""Tells an outage of the handler's database from records that can never succeed. Pure.

Both make the handler fail. But in an outage, no record succeeds in between, or very many fail at once.
"""

from __future__ import annotations


class OutageGuard:
    """Counts the successes and the dead letters of one service. Bad records count as neither."""

    def __init__(self, max_consecutive_failures: int) -> None:
        self.successes = 0
        self._limit = max_consecutive_failures
        self._dead_letters_in_a_row = 0  # in the order of the records
        self._dead_letters_since_success = 0  # in the order of time; with concurrency, this can be more

    def handler_succeeded(self) -> None:
        """Notes that a call of the handler has returned."""
        self.successes += 1
        self._dead_letters_since_success = 0

    def result_committed(self) -> None:
        """Notes that a record was committed whose handler has succeeded, perhaps long ago."""
        self._dead_letters_in_a_row = 0

    def dead_letter_committed(self) -> None:
        """Notes that a record was committed which has used up its attempts."""
        self._dead_letters_in_a_row += 1
        self._dead_letters_since_success += 1

    @property
    def forbids_dead_letter(self) -> bool:
        """True if the service must end instead of writing another dead letter."""
        return self._dead_letters_in_a_row + 1 >= self._limit

    @property
    def needs_trial(self) -> bool:
        """True if only old successes permit another dead letter, so that new records must show if the handler works."""
        return self._dead_letters_since_success + 1 >= self._limit

    def trial_ended(self, failure_count: int) -> None:
        """Stops trusting the old successes if none of the new records has succeeded, and many have failed."""
        if self.needs_trial and self.is_mass_failure(failure_count):
            self._dead_letters_in_a_row = self._dead_letters_since_success

    def is_mass_failure(self, failure_count: int) -> bool:
        """Returns True if this number of simultaneous failures points to an outage."""
        return failure_count >= self._limit

    def is_own_fault(self, successes_before: int, failure_count: int) -> bool:
        """Returns True if nothing points to an outage as the reason why the next record has failed so far.

        :param successes_before: what `successes` was when it first failed
        :param failure_count: how many records are failing, including this one
        """
        others_succeed = self.successes > successes_before and not self._dead_letters_in_a_row
        return others_succeed and not self.is_mass_failure(failure_count)
