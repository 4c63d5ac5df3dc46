"""Replaces `processes.Workers` in a broker without workers, which then need not import that module."""

from collections.abc import Mapping
from typing import Final

from ...proto.identifiers import BrokerId


class NoWorkers:
    """Nothing here does anything or waits."""

    are_serving: Final = True
    behind: Final[frozenset[BrokerId]] = frozenset()
    failure: Final = None

    def start(self) -> None: ...

    def let_register(self) -> None: ...

    def set_log_levels(self, levels: Mapping[str, str | None]) -> None: ...

    async def wait_until_serving(self) -> None: ...

    def request_stop(self) -> None: ...

    async def wait_until_ended(self) -> None: ...
