"""A blocking `TableView`, `read`, several services in one process, and the rest of docs/use/web-servers.md.

tests/simulator/tests/test_table_view.py tests the rules that both views share.
"""

import gc
import sqlite3
import sys
import threading
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from harness.free_ports import free_range
from harness.sample_project import write_files
from harness.samples import sample
from harness.waiting import WAIT_S
from klamm.client import (
    AccessControlFilter,
    Admin,
    ConfigResource,
    ConfigResourceType,
    KafkaError,
    Producer,
    TableView,
    TopicAuthorizationFailedError,
    read,
)
from klamm.client.table_view import _running
from klamm.testing import Kit

DJANGO_SITE = """
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.urls import path
from views import order

settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["127.0.0.1"])
urlpatterns = [path("<item>", order)]
application = get_wsgi_application()
"""


def test_a_callback_of_a_blocking_view_may_use_blocking_clients(klamm: Kit) -> None:
    prices = klamm.topic("prices")
    with Producer() as producer:

        def echo(key: str, price: int | None) -> None:
            producer.send("echoes", f"{key}={price}".encode()).get()

        with TableView("prices", key_type=str, value_type=int, on_change=echo) as view:
            prices.seed(["1", None], key="tea")
            view.refresh()
    assert [record.value for record in klamm.topic("echoes").records()] == [b"tea=1", b"tea=None"]


def test_threads_can_loop_over_a_view_while_it_changes(klamm: Kit) -> None:
    klamm.topic("prices")

    def change() -> None:
        with Producer() as producer:
            for number in range(20_000):
                producer.send("prices", b"1" if number // 500 % 2 else None, b"%d" % (number % 500))

    with TableView("prices") as view:
        writer = threading.Thread(target=change)
        writer.start()
        while writer.is_alive():
            assert {value for _, value in view.items()} <= {b"1"} and len(list(view)) <= 500
        view.refresh()
        assert len(view) == 500


def test_a_dropped_view_disconnects(klamm: Kit) -> None:
    klamm.topic("prices")
    view = TableView("prices")
    view.start()
    [follower] = _running
    del view
    gc.collect()
    klamm.wait_until(lambda: follower.error is not None)
    assert not _running


@pytest.mark.klamm(secure=True, brokers=1, defaults="klamm")
def test_a_view_needs_read_and_raises_once_it_has_lost_it(klamm: Kit) -> None:
    prices = klamm.topic("prices")
    prices.seed(["1"], key="tea")
    klamm.cluster.allow("app", "read", topic="prices")
    with TableView("prices", **klamm.client_settings("klamm")) as view:
        assert view == {b"tea": b"1"}
        with Admin(**klamm.client_settings("klamm", "admin")) as admin:
            admin.delete_acls([AccessControlFilter(name="prices")])

        def is_refused() -> bool:
            try:
                return not view
            except TopicAuthorizationFailedError:
                return True

        klamm.wait_until(is_refused)


@pytest.mark.klamm(secure=True, brokers=1, defaults="klamm")
def test_a_kit_can_have_klamms_defaults(klamm: Kit) -> None:
    klamm.topic("orders")
    with Admin(**klamm.client_settings("klamm", "admin")) as admin:
        [settings] = admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, "orders")]).values()
    assert [entry.value for entry in settings if entry.name == "retention.ms"] == ["-1"]


def test_read_says_that_an_open_transaction_holds_records_back(klamm: Kit, caplog: pytest.LogCaptureFixture) -> None:
    klamm.topic("orders", partitions=1).seed(["0"])
    assert len(list(read("orders"))) == 1 and "records_held_back" not in caplog.text
    with Producer(transactional_id="slow") as producer, producer.transaction():
        producer.send("orders", b"1").get()
        assert len(list(read("orders"))) == 1
    assert "holds back the records of orders-0 from offset 1" in caplog.text


@pytest.mark.parametrize("end", ["signal", "failure"])
def test_the_services_of_one_process_end_together_and_commit(klamm: Kit, tmp_path: Path, end: str) -> None:
    klamm.topic("orders").seed(["tea"])
    refunds = klamm.topic("refunds", partitions=1)
    refunds.seed(["5"])
    write_files(tmp_path, sample("service-several"))
    backend = klamm.run("python -B backend.py", cwd=tmp_path, restart=False)
    backend.wait_for_output("shipping tea")
    backend.wait_for_output("refunding 5")
    if end == "signal":
        assert backend.stop() == 0
    else:
        refunds.seed(["no number"])
        assert backend.wait() == 1 and "ValueError" in backend.output
    assert (tmp_path / "healthy").exists()
    with Admin() as admin:
        for group in ("shipping", "refunding"):
            assert sum(entry.offset for entry in admin.list_consumer_group_offsets(group).values()) == 1
            assert not admin.describe_consumer_groups([group])[group].members


def test_the_views_of_django_work_in_forked_workers(klamm: Kit, tmp_path: Path) -> None:
    httpx = pytest.importorskip("httpx")
    klamm.topic("prices").seed(["350"], key="tea")
    orders = klamm.topic("orders")
    write_files(tmp_path, sample("web-django"))
    (tmp_path / "website.py").write_text(DJANGO_SITE, encoding="utf-8")
    address = f"127.0.0.1:{free_range(1)}"
    options = ["--preload", "--workers", "2", "--threads", "2", "--bind", address, "website"]
    server = klamm.run([sys.executable, "-B", "-m", "gunicorn", *options], cwd=tmp_path, restart=False)
    server.wait_for_output("Booting worker")
    for _ in range(6):
        assert httpx.get(f"http://{address}/tea", trust_env=False, timeout=WAIT_S).json() == {"cents": 350}
    assert server.stop() == 0 and "Traceback" not in server.output
    assert len(orders.records()) == 6


def test_the_outbox_keeps_an_event_until_it_is_stored(klamm: Kit) -> None:
    orders = klamm.topic("orders")
    recipe: dict[str, Any] = {}
    exec(sample("web-outbox"), recipe)
    with closing(sqlite3.connect(":memory:")) as database, Producer() as producer:
        database.execute("CREATE TABLE orders (id INTEGER PRIMARY KEY, item)")
        database.execute("CREATE TABLE outbox (id INTEGER PRIMARY KEY, key, value)")
        recipe["place_order"](database, "tea")
        klamm.on("Produce", topic="orders").error("TOPIC_AUTHORIZATION_FAILED")
        with pytest.raises(KafkaError):
            recipe["relay"](database, producer)
        for _ in range(2):
            recipe["relay"](database, producer)
    assert [record.json for record in orders.records()] == [{"id": 1, "item": "tea"}]
