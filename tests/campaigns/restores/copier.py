"""Runs `klamm migrate copy`, and lets one topic lag. The first argument is a file, which may get that topic's name.

This copier also looks at groups more often than every ten seconds, so that a short lag is enough to tempt it.
"""

import sys
from pathlib import Path
from typing import Final
from unittest.mock import patch

from klamm.cli.app import main
from klamm.migration import copier
from klamm.migration.partition_copy import PartitionCopy
from klamm.migration.source import Position

REFRESH_S: Final = 1.5


def _run(lagging: Path) -> None:
    position = PartitionCopy.position

    def position_unless_lagging(copy: PartitionCopy) -> Position | None:
        return None if copy.name.topic == lagging.read_text() else position(copy)

    with patch.object(copier, "REFRESH_S", REFRESH_S), patch.object(PartitionCopy, "position", position_unless_lagging):
        main()


if __name__ == "__main__":
    _run(Path(sys.argv.pop(1)))
