"""Finds the mistakes of transactional producers."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from ...faults.seen_request import SeenRequest
from ...proto.client_warnings.catalog import ClientWarning, WarningKind
from .history import History, Part

_BOUNDARIES: Final = ("EndTxn", "InitProducerId")
_WRITES: Final = ("Produce", "AddPartitionsToTxn", "TxnOffsetCommit")
_NO_REFUSAL: Final = (None, "DUPLICATE_SEQUENCE_NUMBER", "OPERATION_NOT_ATTEMPTED")


def _by_id(history: History) -> list[list[SeenRequest]]:
    lists: dict[str, list[SeenRequest]] = defaultdict(list)
    for request in history.requests:
        if request.transactional_id and request.api in (*_BOUNDARIES, *_WRITES):
            lists[request.transactional_id].append(request)
    return list(lists.values())


def incomplete_transaction(history: History) -> Iterator[ClientWarning]:
    """Finds transactions that are committed although one of their batches was refused.

    A refused batch does not count if it is sent again, in one piece or in parts, or if a dead letter may replace it.
    """
    for requests in _by_id(history):
        writes: list[Part] = []
        for request in requests:
            if request.api not in _BOUNDARIES:
                writes += [Part(request, seen) for seen in request.partitions]
                continue
            missing = _missing(writes) if request.committed else None
            if missing is not None and request.error:
                continue  # the client may repeat its commit
            if missing is not None and request.outcome != "request_lost" and not history.may_be_dead_lettered(missing):
                facts = {"transactional_id": request.transactional_id, "error": missing.error}
                yield missing.warning(WarningKind.INCOMPLETE_TRANSACTION, **facts)
            writes = []


def _missing(writes: Sequence[Part]) -> Part | None:
    """Returns the first refused batch that was never replaced."""
    stored = [part for part in writes if part.succeeded or part.seen.offset is not None]
    records = {record for part in stored for record in (*part.seen.record_hashes, part.seen.checksum)}
    places = {part.place for part in stored}
    for part in writes:
        if part.request.outcome == "answered" and part.error not in _NO_REFUSAL:
            if part.request.api == "AddPartitionsToTxn" and part.place not in places:
                return part
            if part.request.api == "Produce" and part.identity not in records:
                return part
    return None


def open_transaction(history: History) -> Iterator[ClientWarning]:
    """Finds transactions that are left open.

    A running producer may be in the middle of its work, so the warning needs one that has disconnected or has never
    ended a transaction.
    """
    for requests in _by_id(history):
        begin = max((at + 1 for at, request in enumerate(requests) if request.api in _BOUNDARIES), default=0)
        since = requests[begin:]
        if not since or any(request.outcome != "answered" or request.error for request in since):
            continue
        has_ended_one = any(request.api == "EndTxn" for request in requests)
        written = next((request for request in since if request.api == "Produce" and request.partitions), None)
        if written is None or history.may_be_killed(requests[max(0, begin - 1)]):
            continue
        if not has_ended_one or history.are_closed(since):
            part = Part(written, written.partitions[0])
            yield part.warning(WarningKind.OPEN_TRANSACTION, transactional_id=written.transactional_id)
