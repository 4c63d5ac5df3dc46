"""What a worker knows about one delivery of a job, and passes to the child that runs it."""

from typing import NamedTuple

from .traces import TraceContext


class Attempt(NamedTuple):
    """One delivery of a job."""

    queue: str
    number: int  # from 1
    is_last: bool
    worker_id: str
    began_at: str  # in ISO format
    trace_context: TraceContext
    value: bytes

    def worker_ids(self, stored_ids: list[str]) -> list[str]:
        """Returns an id for each attempt up to this one, because Django counts them. Unknown ones are empty."""
        known_ids = stored_ids[: self.number - 1]
        unknown_ids = [""] * (self.number - 1 - len(known_ids))
        return [*known_ids, *unknown_ids, self.worker_id]
