"""Tests of the shop. `SHOP_BUG=double_charge pytest` runs them with one of the bugs of bugs.py."""

import os
import sqlite3
import sys
from contextlib import closing
from pathlib import Path

import pytest

ORDERS = [{"id": n, "customer": ("ada", "bob")[n % 2], "cents": 100 * n} for n in range(1, 7)]


@pytest.fixture
def database(tmp_path):
    return tmp_path / "shop.db"


@pytest.fixture
def shop(klamm, database):
    """Starts the shop. The kit starts it again after a crash, and ends it after the test."""
    klamm.topic("orders", partitions=2)
    klamm.topic("invoices", partitions=1)
    script = ["bugs.py", bug] if (bug := os.environ.get("SHOP_BUG")) else ["shop.py"]
    return klamm.run([sys.executable, *script, database], cwd=Path(__file__).parent)


def place_orders(klamm, orders):
    klamm.topic("orders").seed(orders, key=lambda order: order["customer"])


def assert_billed_once(klamm, database):
    klamm.group("billing").wait_caught_up()
    klamm.assert_exactly_once("orders", "invoices", source=lambda r: r.json["id"], result=lambda r: r.json["order"])
    with closing(sqlite3.connect(database)) as connection:
        charged = [order_id for (order_id,) in connection.execute("SELECT order_id FROM charges")]
    klamm.assert_exactly_once("orders", charged, source=lambda r: r.json["id"], names=("orders", "charges"))


def test_an_order_gets_an_invoice(klamm, shop):
    place_orders(klamm, [{"id": 7, "customer": "ada", "cents": 1999}])
    [invoice] = klamm.topic("invoices").wait_for(count=1)
    assert invoice.json == {"order": 7, "cents": 1999}


def test_a_crash_before_the_commit_bills_nobody_twice(klamm, shop, database):
    klamm.on("Produce", topic="invoices", nth=3).kill(shop, after_work=True)
    place_orders(klamm, ORDERS)
    assert_billed_once(klamm, database)


@pytest.mark.klamm_explore
def test_every_order_is_billed_once_whatever_goes_wrong(klamm, shop, database):
    place_orders(klamm, ORDERS)
    assert_billed_once(klamm, database)
