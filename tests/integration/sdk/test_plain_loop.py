"""A loop with default settings that sends a result for each record loses none, whatever fails."""

from pathlib import Path

from harness.sample_project import run_pytest

BILLING = """
from klamm.client import Consumer, Producer

# Frequent commits and lingering results give a fault the most time between the two.
with Producer(linger_ms=300) as producer, Consumer("orders", group_id="billing", auto_commit_interval_ms=20) as orders:
    for order in orders:
        producer.send("invoices", order.value)
"""
TEST = """
import pytest

@pytest.mark.klamm_explore(only=["kill", "refusal", "refusal_kill"], seconds=0.1)
def test_billing(klamm):
    klamm.topic("orders").seed([1, 2, 3])
    klamm.topic("invoices")
    klamm.run("python billing.py")
    klamm.group("billing").wait_caught_up()
    klamm.assert_at_least_once("orders", "invoices")
"""


def test_the_explorer_finds_no_loss(tmp_path: Path) -> None:
    (tmp_path / "billing.py").write_text(BILLING)
    (tmp_path / "test_billing.py").write_text(TEST)
    output = run_pytest(tmp_path, "1 passed")
    assert "nothing found" in output
    assert "kill, 1 refusal" in output
