"""The ledger has an entry for every stored offset, so the collector must not scan it again and again."""

import gc

from klamm.broker.coordination.effects import StateRecord
from klamm.broker.coordination.ledger import Ledger, StateBudget


def test_a_frozen_ledger_stays_frozen_when_it_grows():
    ledger = Ledger(StateBudget("test", 1 << 20), lambda _: 1)
    ledger.enter(StateRecord(b"first offset", b"1"), 0, None)
    gc.collect(0)
    gc.collect()
    gc.freeze()
    try:
        ledger.enter(StateRecord(b"second offset", b"2"), 1, None)
        young_tables = [table for table in gc.get_objects() if isinstance(table, dict) and b"first offset" in table]
    finally:
        gc.unfreeze()
    assert young_tables == []
