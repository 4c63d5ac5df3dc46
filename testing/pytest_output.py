"""What pytest's options let it print, so that Klamm's summaries neither repeat a report nor leave a gap."""

import pytest


def prints_whole_reports(config: pytest.Config) -> bool:
    """Returns True if pytest prints the report of a failed test with all its sections."""
    has_traceback = config.getoption("tbstyle", "auto") not in ("no", "line")
    return has_traceback and config.getoption("showcapture", "all") == "all"
