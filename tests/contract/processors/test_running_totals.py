"""The totals of docs/use/recipes.md go on after a restart, even on a machine that lacks the state."""

from pathlib import Path

import pytest
from contract.frameworks.installation import Frameworks
from harness.samples import KAFKA_SERVERS, sample
from klamm.testing import Kit

pytestmark = pytest.mark.timeout(600)  # it installs Quix Streams


def test_the_totals_survive_a_restart(klamm: Kit, frameworks: Frameworks, tmp_path: Path) -> None:
    program = tmp_path / "totals.py"
    program.write_text(sample("recipe-totals", {KAFKA_SERVERS: klamm.bootstrap_servers}))
    orders = klamm.topic("orders")
    totals = klamm.topic("totals")
    for count, machine in ((2, "first"), (4, "second")):
        (tmp_path / machine).mkdir()
        orders.seed([{"amount": 5}], key="ann")
        orders.seed([{"amount": 2}], key="bob")
        running = klamm.run([frameworks.python("quixstreams"), str(program)], cwd=tmp_path / machine)
        totals.wait_for(count, timeout_s=60)
        running.stop()
    results = [(record.key, record.json["total"]) for record in totals.records()]
    assert results == [(b"ann", 5), (b"bob", 2), (b"ann", 10), (b"bob", 4)]
