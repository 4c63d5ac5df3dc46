"""What warnings about clients do to a test whose cluster cannot be asked for them."""

from unittest.mock import Mock

import pytest
from klamm.deploy.machine.errors import DeployError
from klamm.testing import warning_report


@pytest.mark.parametrize(("mode", "fails"), [("error", True), ("report", False)])
def test_a_skipped_check_fails_only_where_a_warning_would(mode: str, fails: bool) -> None:
    item = Mock(iter_markers=lambda _: [], config=Mock(getoption=lambda _: mode, getini=lambda _: []))
    kit = Mock(warnings=Mock(side_effect=DeployError("broker 1 has not answered")))
    assert bool(warning_report.check(item, kit, Mock(skipped=False))) == fails
