"""Checks that a user's writes are refused while its permission to write is revoked, and only then.

A refusal does not prove that a record is not in the log: an earlier attempt may have been appended before the
revocation, and its response lost. But a record that was both sent and refused during the revocation must never be read.
"""

from collections.abc import Callable
from typing import Final

from campaigns.clients.outcomes import REFUSED
from campaigns.history.findings import AnomalyName, Findings
from campaigns.history.history import HistoryError, Operation, Revocation

SEEN_SECONDS_MIN: Final = 1.0
"""A shorter revocation does not count, because the user may not have tried to write during it."""
_REPEAT_REFUSALS: Final = frozenset({"kafka-python"})
"""After one refusal, these producers repeat the error for every record without sending it."""


class Access:
    """Sees revocations first, and then the sends of the clients."""

    def __init__(self, findings: Findings) -> None:
        self._findings = findings
        self._revocations: dict[str, list[Revocation]] = {}  # by client
        self._senders: set[str] = set()
        self._refused: dict[int, int] = {}  # what must never be read: value and entry
        self.revocations = 0  # those that every broker has known for long enough to be seen
        self.refused = 0  # records, for lack of a permission

    def see(self, number: int, revocation: Revocation) -> None:
        """:raises HistoryError: the revocation comes after a send of its client"""
        if revocation.client in self._senders:
            raise HistoryError(f"entry {number}: the permission of {revocation.client} comes after its sends")
        self._revocations.setdefault(revocation.client, []).append(revocation)
        gone_ns = 0 if revocation.gone_ns is None else revocation.gone_until_ns - revocation.gone_ns
        self.revocations += gone_ns >= SEEN_SECONDS_MIN * 1_000_000_000

    def see_send(self, number: int, operation: Operation) -> None:
        self._senders.add(operation.client)
        revocations = self._revocations.get(operation.client, ())
        partitions = {sent.partition for sent in operation.sends}
        if operation.error == REFUSED:
            self.refused += sum(sent.outcome != "ok" for sent in operation.sends)
        is_refused = operation.error == REFUSED and operation.client not in _REPEAT_REFUSALS
        if is_refused and not any(
            partitions & {*revocation.partitions} and _may_refuse(revocation, operation) for revocation in revocations
        ):
            self._findings.add(
                AnomalyName.REFUSED_WITH_PERMISSION,
                None,
                (number,),
                f"{operation.client} was told that it may not write, and nobody had taken its right away",
            )
        for revocation in revocations:
            if revocation.gone_ns is not None and revocation.gone_ns <= operation.began_ns:
                self._see_forbidden(number, operation, revocation)

    def _see_forbidden(self, number: int, operation: Operation, revocation: Revocation) -> None:
        """Every broker must refuse the records, at least until the permission is given back."""
        for partition, value, outcome, _, ended_ns in operation.sends:
            if partition not in revocation.partitions or (ended_ns or operation.ended_ns) > revocation.gone_until_ns:
                continue
            if outcome == "ok":
                self._findings.add(
                    AnomalyName.WRITE_WITHOUT_PERMISSION,
                    partition,
                    (number,),
                    f"value {value} of {operation.client} was acked, though every broker knew that it may not write",
                )
            elif operation.error == REFUSED:
                self._refused[value] = number

    def conclude(self, was_polled: Callable[[int], bool]) -> None:
        """`was_polled`: whether anyone has read a value."""
        for value, number in self._refused.items():
            if was_polled(value):
                self._findings.add(
                    AnomalyName.WRITE_WITHOUT_PERMISSION,
                    None,
                    (number,),
                    f"value {value} was refused, and read nevertheless",
                )


def _may_refuse(revocation: Revocation, operation: Operation) -> bool:
    """Whether the permission was gone for some broker at some time of the operation."""
    return operation.ended_ns >= revocation.asked_ns and (
        revocation.back_ns is None or operation.began_ns <= revocation.back_ns
    )
