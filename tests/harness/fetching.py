"""Fetches from a broker's replicas without a listener, and so without permissions or quotas."""

from collections.abc import Sequence

from klamm.broker.replication.fetch import Reader
from klamm.broker.replication.partition_request import Fetch, FetchOutcome, PartitionFetch


async def fetch_from(
    reader: Reader, requests: Sequence[PartitionFetch], max_wait_ms: int, min_bytes: int, max_bytes: int
) -> list[FetchOutcome]:
    """Reads as the listeners do: once, and again after a wait if there were too few records."""
    fetch = Fetch(requests, max_wait_ms, min_bytes, max_bytes)
    outcomes = reader.read(fetch)
    waiting = reader.wait_for_records(fetch, outcomes)
    if waiting is None:
        return outcomes
    await waiting
    return reader.read(fetch)
