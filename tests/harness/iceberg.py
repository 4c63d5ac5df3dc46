"""For the tests of the sink: two independent readers of Iceberg tables, the real REST catalog, and a proxy for it."""

import functools
import os
import random
import shutil
import socket
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from importlib.resources import files
from pathlib import Path
from typing import Any, Final

import duckdb
import polars
from contract.kafka_tools import JAVA, NoKafkaToolsError, iceberg_jars
from harness.free_ports import free_range
from harness.s3_servers import S3Server

FAULTS: Final = ("request lost", "response lost", "response 504", "request repeated", "request late")

os.environ.setdefault("POLARS_ICEBERG_PLANNER", "pyiceberg")  # otherwise it warns that its plugin is not installed


@functools.cache
def duckdb_with_iceberg() -> Any:
    """Returns a connection. The extensions come from a third party's packages, and DuckDB checks their signatures."""
    connection = duckdb.connect(config={"autoinstall_known_extensions": False, "enable_external_file_cache": False})
    for name in ("avro", "httpfs", "iceberg"):
        folder = files(f"duckdb_extension_{name}") / "extensions" / f"v{duckdb.__version__}"
        connection.execute(f"load '{folder}/{name}.duckdb_extension'")
    return connection


def read_twice(where: Path | str, *columns: str, s3: Mapping[str, str] | None = None) -> list[tuple[Any, ...]]:
    """Returns the rows of a table's folder or metadata file by partition and offset, if DuckDB and polars agree."""
    frame = polars.scan_iceberg(str(where), storage_options=s3)
    # After a restore, a new row can have the offset of a lost one. Made-up records then share their timestamp too.
    order = ["_topic_partition", "_offset", "_timestamp"]
    if "_key" in frame.collect_schema():
        order.append("_key")
    with duckdb_with_iceberg().cursor() as connection:
        if s3:
            connection.execute(
                f"create or replace secret (type s3, key_id '{s3['s3.access-key-id']}', region '{s3['s3.region']}', "
                f"secret '{s3['s3.secret-access-key']}', endpoint '{s3['s3.endpoint'].removeprefix('http://')}', "
                "use_ssl false, url_style 'path')"
            )
        names = ", ".join(f'"{name}"' for name in columns)
        first = connection.sql(f"select {names} from iceberg_scan('{where}') order by {', '.join(order)}")
        rows = polars.DataFrame(first.to_arrow_table()).rows()
    second = frame.sort(*order).select(columns).collect()
    assert rows == second.rows(), "DuckDB and polars disagree"
    return list(rows)


def s3_properties(server: S3Server) -> dict[str, str]:
    return {
        "s3.endpoint": f"http://127.0.0.1:{server.port}",
        "s3.region": "us-east-1",
        "s3.access-key-id": server.key_id,
        "s3.secret-access-key": server.secret,
    }


@contextmanager
def rest_catalog(folder: Path, server: S3Server) -> Iterator[int]:
    """Runs the REST catalog of Iceberg's test fixtures, and yields its port. :raises NoKafkaToolsError: it cannot"""
    if (java := shutil.which("java")) is None:
        raise NoKafkaToolsError("there is no Java")
    port = free_range(1)
    settings = {
        "REST_PORT": str(port),
        "URI": f"jdbc:sqlite:{folder}/rest.db",
        "WAREHOUSE": server.url("lake"),
        "IO__IMPL": "org.apache.iceberg.aws.s3.S3FileIO",
        "S3_ENDPOINT": f"http://127.0.0.1:{server.port}",
        "S3_PATH__STYLE__ACCESS": "true",
    }
    variables = {f"CATALOG_{name}": value for name, value in settings.items()} | server.environment
    variables |= {"AWS_REGION": "us-east-1", "AWS_REQUEST_CHECKSUM_CALCULATION": "when_required"}
    command = [java, *JAVA[1:], "-cp", f"{iceberg_jars()}/*", "org.apache.iceberg.rest.RESTCatalogServer"]
    with (
        (folder / "rest.txt").open("w") as log,
        subprocess.Popen(command, env=variables, stdout=log, stderr=log) as jvm,
    ):
        try:
            while True:
                with socket.socket() as probe:
                    if probe.connect_ex(("127.0.0.1", port)) == 0:
                        break
                assert jvm.poll() is None, (folder / "rest.txt").read_text()
                time.sleep(0.1)
            yield port
        finally:
            jvm.kill()


@contextmanager
def lossy_proxy(port: int, chance: random.Random, seen: Counter[str]) -> Iterator[int]:
    """Yields the port of a proxy that disturbs a third of all commits with one of `FAULTS`, and counts them."""

    class Handler(BaseHTTPRequestHandler):
        def serve(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            fault = None
            if self.command == "POST" and "/tables/" in self.path and chance.random() < 1 / 3:
                seen[fault := FAULTS[seen.total() % len(FAULTS)]] += 1
            if fault == "request late":  # the sink gives up, and the catalog gets it while the sink tries again
                self.connection.shutdown(socket.SHUT_RDWR)
                time.sleep(chance.uniform(0.1, 1))
            with suppress(OSError):  # the sink was killed, or the catalog has ended
                for _ in range({"request lost": 0, "request repeated": 2}.get(fault or "", 1)):
                    catalog = HTTPConnection("127.0.0.1", port)
                    catalog.request(self.command, self.path, body, {"Content-Type": "application/json"})
                    status, content = (response := catalog.getresponse()).status, response.read()
                    catalog.close()
                if fault in (None, "response 504", "request repeated"):
                    self.send_response(504 if fault == "response 504" else status)
                    self.end_headers()
                    self.wfile.write(b"" if fault == "response 504" else content)

        do_GET = do_HEAD = do_POST = serve

        def log_message(self, *_: Any) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as proxy:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy.server_port
        finally:
            proxy.shutdown()
