"""The factor by which this process shrinks its buffers and caches, so that they fit into its memory limit. Pure.

Like the limit itself, the factor belongs to the whole process. `process/memory_limit.py` sets it once, before the node
creates its first buffer.
"""

from dataclasses import dataclass
from typing import Final


@dataclass(slots=True)
class MemoryScale:
    """Gives buffers their sizes."""

    factor: float = 1.0  # above 0, and at most 1
    limit_bytes: int | None = None  # of the whole node; None: it has no limit

    @property
    def is_reduced(self) -> bool:
        """True if the buffers are smaller than their full sizes.

        Each branch on this is a second behaviour to test. Say there why the careful one does not suit every node, and
        add a case to tests/integration/security/test_memory_modes.py.
        """
        return self.factor < 1

    def of(self, full_size: int, *, at_least: int = 1) -> int:
        """Returns the size of a buffer that has `full_size` if there is enough memory."""
        return min(full_size, max(at_least, int(full_size * self.factor)))

    def of_setting(self, size: int, *, default: int) -> int:
        """Returns the size of a buffer that has a setting. A size that the operator has chosen is kept."""
        return self.of(size) if size == default else size


MEMORY_SCALE: Final = MemoryScale()
