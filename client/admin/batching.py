"""Asks about many groups or partitions with few requests, and with the retries and errors of asking about one."""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from itertools import islice
from typing import Final

BATCH_SIZE: Final = 100


async def ask_in_batches[Name, Result](
    names: Iterable[Name], ask: Callable[[Name, Sequence[Name]], Awaitable[Mapping[Name, Result]]]
) -> dict[Name, Result]:
    """Returns the result for each name, in their order.

    :param ask: gets the first name without a result, and some others. It returns the result of the first, or raises its
        error, and adds the results that the same broker had for the others. Those that it leaves out come first later.
    """
    ordered = list(dict.fromkeys(names))
    unasked = iter(ordered)
    results: dict[Name, Result] = {}
    batch = list(islice(unasked, BATCH_SIZE))
    while batch:
        first, *others = batch
        results |= await ask(first, others)
        batch = [name for name in others if name not in results]
        batch += islice(unasked, BATCH_SIZE - len(batch))
    return {name: results[name] for name in ordered}
