"""The client, the resolver and the framing, against a server whose responses the test chooses."""

import json
import socket
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from uuid import UUID

import pytest
from klamm.schemas.registry_client import (
    RegistryClient,
    RegistryError,
    RegistrySettings,
    RegistryUnavailableError,
    parse_urls,
)
from klamm.schemas.resolver import LOOKUPS_S, RETRY_AFTER_S, Resolver
from klamm.schemas.schema import Import, Schema, SchemaType
from klamm.schemas.text_diff import diff_lines, readable_text
from klamm.schemas.wire_format import Framed, frame, unframe

GUID = "01234567-89ab-cdef-0123-456789abcdef"


class Server(HTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.responses: dict[str, Any] = {}  # JSON, a status, or an iterator of those
        self.requests: list[tuple[str, str | None]] = []

    def client(self, **settings: Any) -> RegistryClient:
        return RegistryClient(RegistrySettings(**{"url": self.url, **settings}))


class Handler(BaseHTTPRequestHandler):
    server: Server

    def do_GET(self) -> None:
        self.server.requests.append((self.path, self.headers["Authorization"]))
        response = self.server.responses.get(self.path, 404)
        response = next(response) if isinstance(response, Iterator) else response
        self.send_response(response if isinstance(response, int) else 200)
        self.send_header("Location", "/elsewhere")
        if response == 429:
            self.send_header("Retry-After", "2")
        self.end_headers()
        self.wfile.write(json.dumps(response).encode())

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def server() -> Iterator[Server]:
    with Server() as made:
        threading.Thread(target=made.serve_forever, args=(0.005,)).start()
        yield made
        made.shutdown()


def reference(name: str) -> dict[str, Any]:
    return {"name": name, "subject": name, "version": 1}


def test_a_redirect_is_not_followed(server: Server) -> None:
    server.responses["/subjects"] = 307
    with pytest.raises(RegistryError, match="redirects"):
        server.client(user="ann", password="secret").get("/subjects")
    assert server.requests == [("/subjects", "Basic YW5uOnNlY3JldA==")]


def test_a_throttled_request_is_repeated_until_the_time_limit(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    pauses: list[float] = []
    monkeypatch.setattr("time.sleep", pauses.append)
    server.responses["/subjects"] = iter([408, 408, 429, ["a"]])
    assert server.client().get("/subjects") == ["a"]
    assert pauses == [0.25, 0.5, 2]

    pauses.clear()
    server.responses["/subjects"] = 429
    with pytest.raises(RegistryUnavailableError, match="try again later"):
        server.client(timeout_s=10).get("/subjects")
    assert pauses == [2, 4, 4]


def test_the_next_instance_is_asked_if_one_is_down(server: Server) -> None:
    server.responses["/subjects"] = ["a"]
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        client = server.client(url=f"http://127.0.0.1:{closed.getsockname()[1]},{server.url}", token="t")
        assert client.get("/subjects") == ["a"]
    assert server.requests == [("/subjects", "Bearer t")]


@pytest.mark.parametrize(
    ("response", "message"),
    [
        ({"schema": "x" * 2000}, "too long"),
        ([], "as expected"),
        ({"schema": 1}, "as expected"),
        ({"schema": "", "schemaType": "XML"}, "unknown type"),
        ({"schema": "", "references": [{}]}, "as expected"),
        (401, "asks for a login"),
        (503, "has failed"),
    ],
)
def test_a_bad_response_is_an_error(server: Server, response: object, message: str) -> None:
    server.responses["/schemas/ids/1"] = response
    with pytest.raises(RegistryError, match=message):
        Resolver(server.client(response_bytes_max=1000)).schema(1)


def test_references_are_taken_from_the_context_that_has_the_id(server: Server) -> None:
    server.responses = {
        "/schemas/ids/1?subject=t-value": {"schema": "main", "references": [reference("a/b")]},
        "/schemas/ids/1/subjects?subject=t-value&deleted=true": [":.shop:t-value"],
        "/subjects/%3A.shop%3Aa%2Fb/versions/1?deleted=true": {"schema": "B", "references": [reference("c")]},
        "/subjects/%3A.shop%3Ac/versions/1?deleted=true": {"schema": "C", "references": [reference("a/b")]},
    }
    resolver = Resolver(server.client())
    wanted = Schema(SchemaType.AVRO, "main", (Import("c", "C"), Import("a/b", "B")))
    assert resolver.schema(1, "t-value") == resolver.schema(1, "t-value") == wanted
    assert len(server.requests) == 4 and resolver.cached(1, "other-value") is None


def test_protobuf_comes_as_source_if_the_registry_fails_to_serialize_it(server: Server) -> None:
    path = f"/schemas/guids/{GUID}"
    server.responses = {path: {"schema": "source", "schemaType": "PROTOBUF"}, f"{path}?format=serialized": 500}
    assert Resolver(server.client()).schema(GUID, "t-value").text == "source"


def test_unknown_ids_do_not_flood_the_registry(server: Server) -> None:
    now_s = 0.0
    resolver = Resolver(server.client(), 2, lambda: now_s)
    for schema_id, message in ((1, "no schema 1"), (1, "no schema 1"), (2, "no schema 2"), (3, "too many")):
        with pytest.raises(RegistryError, match=message):
            resolver.schema(schema_id)
    assert len(server.requests) == 2
    now_s += max(LOOKUPS_S, RETRY_AFTER_S)
    server.responses["/schemas/ids/1"] = {"schema": "new"}
    assert resolver.schema(1).text == "new"


@pytest.mark.parametrize(
    "url", ["localhost:8081", "file:///etc/passwd", "http://", "http://a:b", "http://a,", "http://a?b"]
)
def test_only_urls_of_servers_are_taken(url: str) -> None:
    with pytest.raises(ValueError, match="must look like"):
        parse_urls(url)


def test_a_record_names_its_schema_in_a_prefix_or_in_a_header() -> None:
    headers = [("__value_schema_id", b"\1" + UUID(GUID).bytes + b"indexes")]
    assert unframe(frame(7, b"data"), headers, "key") == Framed(7, b"data")
    assert unframe(b"data", headers, "value") == Framed(GUID, b"indexesdata")
    for content in (None, b"", b"\0\0\0\1", b"text here", (5).to_bytes(8, "big")):
        assert unframe(content, [], "value") is None


def test_a_diff_shows_a_new_field_as_one_line() -> None:
    old, new = (
        readable_text(SchemaType.AVRO, json.dumps({"fields": [{"name": name} for name in names]}))
        for names in ("abcdef", "abcdefg")
    )
    assert diff_lines(old, old) == []
    assert list(map(str, diff_lines(old, new, context=1))) == [
        "... 7 unchanged lines",
        '      {"name": "f"},',
        '+     {"name": "g"}',
        "    ]",
        "  }",
    ]
