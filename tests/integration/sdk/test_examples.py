"""The programs in examples/ do what they say, also when they are run again. test_explorer.py runs examples/shop."""

import json
import os
import re
import runpy
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest
from harness.free_ports import free_range
from harness.least_permissions import RequiredPermission, User
from harness.postgres import USER, NoPostgresError, Postgres, postgres
from harness.repository import ROOT
from harness.samples import run_shell, sample
from harness.waiting import COMMAND_TIMEOUT_S, WAIT_S
from klamm.client import Admin, Producer
from klamm.testing import Kit, Program


def example(name: str) -> list[str]:
    """The command for an example. tests/docs/test_examples_are_run.py looks for these calls."""
    return [sys.executable, str(ROOT / "examples" / name)]


def run(command: list[str], *, tracebacks: int = 0) -> list[str]:
    """The lines of its output. The fixture `klamm` has put the cluster's addresses into the environment."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stderr.count("Traceback") == tracebacks, done.stderr
    return done.stdout.splitlines()


@pytest.mark.parametrize(
    "command",
    [
        pytest.param(example("first_client/with_sdk.py"), id="sdk"),
        pytest.param(example("first_client/with_kafka_python.py"), id="kafka-python"),
        pytest.param(example("first_client/with_confluent_kafka.py"), id="confluent-kafka"),
    ],
)
def test_a_first_client_reads_what_it_has_written(klamm: Kit, command: list[str]) -> None:
    for _ in range(2):
        lines = run(command)
        written = [line.removeprefix("wrote ") for line in lines[:3]]
        read = dict(line.removeprefix("read ").split(": ") for line in lines[3:])
        assert sorted(read) == sorted(written)
        assert sorted(read.values()) == ["Hello, Ada", "Hello, Grace", "Hello, Linus"]
    assert klamm.warnings() == []


def test_a_service_bills_two_orders_and_gives_up_on_a_third(klamm: Kit) -> None:
    for runs in (1, 2):
        assert run(example("service.py")).count("billing gold") == 1
        invoices = klamm.topic("service-invoices").wait_for(count=2 * runs)
        dead_letters = klamm.topic("service-orders.dead").wait_for(count=runs)
        assert [invoice.json["cents"] for invoice in invoices] == [350, 120] * runs
        assert [dead_letter.json["item"] for dead_letter in dead_letters] == ["gold"] * runs


def test_a_schema_evolves_and_a_field_without_a_default_is_refused(klamm: Kit) -> None:
    first, second, refused, *read = run(example("schemas.py"))
    assert first == "wrote {'item': 'lamp'} with version 1"
    assert second == "wrote {'item': 'chair', 'quantity': 4} with version 2"
    assert refused.startswith("refused: ") and "Order.price is new and has no default" in refused
    assert read == ["read {'item': 'lamp', 'quantity': 1}", "read {'item': 'chair', 'quantity': 4}"]


def test_typed_events_of_two_versions_are_read_past_a_bad_record(klamm: Kit) -> None:
    assert run(example("typed_events.py")) == [
        "Ada pays 19.90 for 1 x lamp",
        "skipped b'one desk, please' at offset 1",
        "Ada pays 180.00 for 4 x chair",
    ]


def test_a_frame_is_written_scanned_queried_and_drawn(
    klamm: Kit, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert run(example("dataframes.py")) == ["wrote 5000 orders", "read 5000 orders", "the best item is coffee"]
    assert (tmp_path / "revenue.png").read_bytes().startswith(b"\x89PNG")
    if pictures := os.environ.get("PICTURES"):  # make pictures
        (tmp_path / "revenue.png").copy(Path(pictures) / "dataframes-revenue.png")


def test_change_events_become_the_databases_rows(klamm: Kit) -> None:
    assert run(example("change_data.py")) == ["4 events", "order 1: paid, due 2026-01-01, Leave it at the door."]


def test_the_workers_of_dask_read_each_row_once(klamm: Kit) -> None:
    sums = [f"sensor-{number}: 10000 readings, 495000 in all" for number in range(3)]
    assert run(example("dask_split.py")) == ["read in 4 parts", *sums]


def test_members_share_partitions_and_go_on_at_the_commit(klamm: Kit) -> None:
    for _ in range(2):
        lines = run(example("groups_and_offsets.py"))
        assert sorted(line.partition(" has partitions ")[2] for line in lines[:2]) == ["[0, 1]", "[2, 3]"]
        assert lines[2:] == [
            "read and committed: ['parcel 0', 'parcel 1']",
            "read, not committed: ['parcel 2', 'parcel 3']",
            "the next member read: ['parcel 2', 'parcel 3', 'parcel 4', 'parcel 5']",
        ]
    assert sum(klamm.group("depot").committed().values()) == 12


def test_each_order_gets_one_invoice_despite_an_abort(klamm: Kit) -> None:
    for _ in range(2):
        aborted, *invoices = run(example("exactly_once.py"))
        assert aborted.startswith("aborted: the invoice for order ")
        assert [line[-2:] for line in invoices] == ["-1", "-2", "-3"]
    topic = klamm.topic("exactly-once-invoices")
    orders = klamm.topic("exactly-once-orders").records()
    assert [invoice.text for invoice in topic.records()] == [f"invoice for {order.text}" for order in orders]
    assert len(topic.records(isolation_level="read_uncommitted")) == len(orders) + 2


def test_a_task_is_tried_again_and_a_hopeless_one_becomes_a_dead_letter(klamm: Kit) -> None:
    lines = run(example("task_queue.py"), tracebacks=4)  # one in the log for each failed attempt
    attempts = {"ada": 1, "busy": 2, "later": 1}
    assert sorted(lines[:3]) == [f"sent to {name}@example.org at attempt {count}" for name, count in attempts.items()]
    assert sorted(lines[3:]) == [
        "dead letter: down@example.org: ConnectionError: no response",
        "dead letter: nobody: not an address",
    ]


def test_dramatiq_runs_a_message_now_one_later_and_one_again(klamm: Kit) -> None:
    lines = run(example("dramatiq_actors.py"))
    assert sorted(lines) == [f"sent to {name}@example.org" for name in ("ada", "busy", "later")]


@pytest.fixture
def database(monkeypatch: pytest.MonkeyPatch) -> Iterator[Postgres]:
    with ExitStack() as stack:
        try:
            server = stack.enter_context(postgres())
        except NoPostgresError as error:
            pytest.skip(str(error))
        server.create_database("shop")
        monkeypatch.setenv("DATABASE_URL", f"postgresql://{USER}@127.0.0.1:{server.port}/shop")
        yield server


def test_the_sink_stores_each_valid_reading_across_a_database_restart(klamm: Kit, database: Postgres) -> None:
    readings = klamm.topic("readings", partitions=1)
    readings.seed([{"id": number, "celsius": -300 if number == 41 else 20} for number in range(100)])
    sink = klamm.run(example("postgres_sink.py"), restart=False)
    [dead_letter] = klamm.topic("readings.dead").wait_for(count=1)
    klamm.group("readings-table").wait_caught_up()
    database.stop()
    readings.seed([{"id": 100, "celsius": 20}])
    sink.wait_for_output("the database is not available")
    database.start()
    klamm.group("readings-table").wait_caught_up()
    assert sink.stop() == 0
    assert dead_letter.json["id"] == 41
    assert database.query("shop", "SELECT count(*) FROM readings") == [["100"]]


def test_the_sink_outlasts_many_refused_rows_and_a_read_only_database(klamm: Kit, database: Postgres) -> None:
    def set_read_only(value: str) -> None:
        database.query("postgres", f"ALTER SYSTEM SET default_transaction_read_only = {value}")
        database.stop()
        database.start()

    readings = klamm.topic("readings", partitions=1)
    readings.seed([{"id": number, "celsius": -300} for number in range(12)])
    sink = klamm.run(example("postgres_sink.py"), restart=False)
    klamm.topic("readings.dead").wait_for(count=12)
    set_read_only("on")
    readings.seed([{"id": 100, "celsius": 20}])
    sink.wait_for_output("the database is read-only")
    set_read_only("off")
    klamm.group("readings-table").wait_caught_up()
    assert sink.stop() == 0
    assert database.query("shop", "SELECT id FROM readings") == [["100"]]


def set_prices(klamm: Kit) -> None:
    klamm.topic("web-prices", settings={"cleanup.policy": "compact"}).seed(["350"], key="tea")


@contextmanager
def web_service(klamm: Kit) -> Iterator[tuple[Program, Any]]:
    httpx = pytest.importorskip("httpx")
    set_prices(klamm)
    port = free_range(1)
    service = klamm.run(example("fastapi_service.py"), restart=False, env={"PORT": port})
    service.wait_for_output("Uvicorn running")
    with httpx.Client(base_url=f"http://127.0.0.1:{port}", trust_env=False, timeout=WAIT_S) as client:
        yield service, client
    service.stop()
    assert "Application shutdown complete" in service.output


def order_tea(client: Any, quantity: int) -> str:
    """Places an order in a trace whose id is the quantity, and returns the id of the order."""
    headers = {"traceparent": f"00-{quantity:032x}-{1:016x}-01"}
    response = client.post("/orders", json={"item": "tea", "quantity": quantity}, headers=headers)
    assert response.status_code == 202
    return str(response.json()["id"])


def billing_ids() -> set[str]:
    """Returns the transactional ids of all copies of the web service, including those of earlier tests."""
    with Admin() as admin:
        listings = admin.list_transactions(transactional_id_pattern="web-billing-.*")
    return {listing.transactional_id for listing in listings}


def test_the_web_service_bills_and_traces_each_order_across_a_database_restart(klamm: Kit, database: Postgres) -> None:
    invoices = klamm.topic("web-invoices")
    klamm.topic("web-orders").seed(["no order"])
    with web_service(klamm) as (service, client):
        ids = {1: order_tea(client, 1)}
        invoices.wait_for(count=1)
        database.stop()
        ids |= {quantity: order_tea(client, quantity) for quantity in range(2, 21)}
        assert client.get(f"/invoices/{ids[1]}").status_code == 503
        service.wait_for_output("the database is not available")
        assert client.get("/health").status_code == 200
        database.start()
        klamm.group("web-billing").wait_caught_up()
        assert client.get(f"/invoices/{ids[20]}").json()["cents"] == 7000
    assert "Traceback" not in service.output and "record_failed" not in service.output

    records = sorted(invoices.wait_for(count=20), key=lambda record: record.json["cents"])
    for record, (quantity, order_id) in zip(records, ids.items(), strict=True):
        assert record.json == {"order_id": order_id, "cents": 350 * quantity}
        assert f"00-{quantity:032x}-" in str(dict(record.headers)["traceparent"])
    assert database.query("shop", "SELECT count(*) FROM invoices") == [["20"]]
    assert [dead_letter.value for dead_letter in klamm.topic("web-orders.dead").records()] == [b"no order"]


@pytest.mark.usefixtures("database")
def test_the_web_service_ends_when_billing_fails_and_catches_up_at_its_next_start(klamm: Kit) -> None:
    earlier_ids = billing_ids()
    invoices = klamm.topic("web-invoices")
    with web_service(klamm) as (service, client):
        order_tea(client, 1)
        invoices.wait_for(count=1)
        [transactional_id] = billing_ids() - earlier_ids
        with Producer(transactional_id=transactional_id) as rival:
            rival.init_transactions()
        order_tea(client, 2)
        assert service.wait() != 0
        assert "ProducerFencedError" in service.output
    with web_service(klamm):
        klamm.group("web-billing").wait_caught_up()
    assert sorted(invoice.json["cents"] for invoice in invoices.wait_for(count=2)) == [350, 700]


@pytest.mark.usefixtures("database")
def test_the_web_service_is_unhealthy_without_billing_and_can_start_again_in_one_process(
    klamm: Kit, monkeypatch: pytest.MonkeyPatch
) -> None:
    testclient = pytest.importorskip("fastapi.testclient")
    set_prices(klamm)
    monkeypatch.setattr("opentelemetry.trace.set_tracer_provider", lambda _: None)  # a process can set only one
    monkeypatch.setattr("signal.raise_signal", lambda _: None)
    with monkeypatch.context() as patches:
        patches.setattr("uuid.uuid4", lambda: UUID(int=1))  # so that the fault can name the transactional id
        app = runpy.run_path(example("fastapi_service.py")[-1])["app"]
    # The producer asks once when it starts, and again in `run`.
    requests = klamm.on("InitProducerId", times=2, transactional_id=f"web-billing-{UUID(int=1)}")
    requests.error("TRANSACTIONAL_ID_AUTHORIZATION_FAILED")
    with testclient.TestClient(app) as client:
        klamm.wait_until(lambda: client.get("/health").status_code == 503)
        order_tea(client, 1)
    with testclient.TestClient(app) as client:
        klamm.topic("web-invoices").wait_for(count=1)
        assert client.get("/health").status_code == 200


@pytest.mark.usefixtures("database")
def test_two_workers_of_gunicorn_bill_each_order_once(klamm: Kit) -> None:
    httpx = pytest.importorskip("httpx")
    pytest.importorskip("gunicorn")
    set_prices(klamm)
    klamm.topic("web-orders", partitions=2)
    invoices = klamm.topic("web-invoices")
    address = f"127.0.0.1:{free_range(1)}"
    [options] = re.findall(r"^ +gunicorn (.*)", Path(example("fastapi_service.py")[-1]).read_text(), re.MULTILINE)
    # With --preload, the workers would share an id that was made at import.
    where = ["--preload", "--pythonpath", str(ROOT / "examples"), "--bind", address]
    server = klamm.run([sys.executable, "-m", "gunicorn", *where, *options.split()], restart=False)

    def has_two_working_members() -> bool:
        with Admin() as admin:
            groups = admin.describe_consumer_groups(["web-billing"])
        return [len(member.assignment) for member in groups["web-billing"].members] == [1, 1]

    klamm.wait_until(has_two_working_members)
    with httpx.Client(base_url=f"http://{address}", trust_env=False, timeout=WAIT_S) as client:
        order_ids = [order_tea(client, quantity) for quantity in range(1, 21)]
    klamm.group("web-billing").wait_caught_up()
    server.stop()
    assert sorted(invoice.json["order_id"] for invoice in invoices.wait_for(count=20)) == sorted(order_ids)
    assert server.output.count("Booting worker") == 2 and "Traceback" not in server.output


def events_of(response: Any) -> Iterator[dict[str, str]]:
    event: dict[str, str] = {}
    for line in response.iter_lines():
        if line and not line.startswith(":"):
            name, _, text = line.partition(": ")
            event[name] = text
        elif event:
            yield event
            event = {}


@pytest.mark.usefixtures("database")
def test_a_stream_of_the_web_service_resumes_after_its_last_event(klamm: Kit) -> None:
    invoices = klamm.topic("web-invoices", partitions=2)
    with web_service(klamm) as (_, client):
        assert client.get("/events", headers={"Last-Event-ID": "0:x"}).status_code == 422
        assert client.post("/orders", json={"item": "salt", "quantity": 1}).status_code == 422
        assert client.put("/prices/tea", json=100).json() == 100
        with client.stream("GET", "/events") as response:
            events = events_of(response)
            assert next(events)["event"] == "ready"
            order_tea(client, 2)
            last = next(events)
            assert json.loads(last["data"])["cents"] == 200
    missed = range(2500)  # more than the feed keeps in memory
    invoices.seed([{"order_id": str(UUID(int=n)), "cents": n} for n in missed], key=lambda invoice: invoice["order_id"])
    with (
        web_service(klamm) as (_, client),
        client.stream("GET", "/events", headers={"Last-Event-ID": last["id"]}) as response,
    ):
        events = events_of(response)
        assert next(events)["id"] == last["id"]
        assert sorted(json.loads(next(events)["data"])["cents"] for _ in missed) == list(missed)
        order_tea(client, 10)
        assert json.loads(next(events)["data"])["cents"] == 3500


@pytest.mark.klamm(secure=True, brokers=1, defaults="klamm")
@pytest.mark.usefixtures("database")
def test_the_web_service_needs_only_the_permissions_of_its_page(klamm: Kit, tmp_path: Path) -> None:
    for name in ("web-invoices", "web-orders.dead"):
        klamm.topic(name)
    klamm.topic("web-orders").seed(["no order"])
    admin = User(klamm.cluster, tmp_path, [RequiredPermission("Alter", "cluster", "*")])
    run_shell(sample("web-acls"), tmp_path, admin.environment)
    with web_service(klamm) as (service, client), client.stream("GET", "/events") as response:
        events = events_of(response)
        next(events)
        assert client.put("/prices/tea", json=100).json() == 100
        order_tea(client, 3)
        assert json.loads(next(events)["data"])["cents"] == 300
        klamm.topic("web-orders.dead").wait_for(count=1)
    assert "AUTHORIZATION" not in service.output.upper()


def test_the_page_on_web_servers_shows_parts_of_the_example() -> None:
    source = Path(example("fastapi_service.py")[-1]).read_text(encoding="utf-8")
    for part in (sample("web-order"), sample("web-price"), sample("web-background"), sample("web-events")):
        assert part in source


def test_a_killed_leader_loses_no_record() -> None:
    before, killed, acknowledged, during, read, after = run(example("kill_a_broker.py"))
    leader = killed.removeprefix("killed broker ")
    others = [broker for broker in (1, 2, 3) if str(broker) != leader]
    assert before == f"leader: broker {leader}, in-sync replicas: [1, 2, 3]"
    assert during in [f"leader: broker {broker}, in-sync replicas: {others}" for broker in others]
    assert (acknowledged, read) == ("20000 records were acknowledged", "read 20000 records: each once, and in order")
    assert re.fullmatch(r"leader: broker \d, in-sync replicas: \[1, 2, 3\]", after)


def test_a_tiered_topic_outlasts_its_local_retention_an_outage_and_its_disks() -> None:
    assert run(example("tiered_topic.py")) == [
        "the topic starts at offset 0, and the disks at 1000",
        "wrote 10 records while the bucket was down",
        "read 1010 records from the bucket and the disks",
        "read 1010 records after all disks were lost",
    ]
