"""How long the SDK pauses before a retry.

The first pauses stay short on purpose. A failover takes a few hundred milliseconds in total, and pauses that double
from the start would often outlast it.
"""

from random import Random
from typing import Final

from ...base.backoff import Backoff

INITIAL_MS: Final = 20.0
MAX_MS: Final = 500.0
PATIENCE: Final = 40


def client_backoff(
    random: Random, *, initial_ms: float = INITIAL_MS, max_ms: float = MAX_MS, patience: int = PATIENCE
) -> Backoff:
    """Returns a `Backoff` with the SDK's defaults, whose pauses vary randomly by a fifth."""
    return Backoff(initial_ms, max_ms, patience=patience, jitter=lambda pause_ms: pause_ms * random.uniform(0.8, 1.2))
