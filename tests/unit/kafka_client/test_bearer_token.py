"""The client gets tokens for OAUTHBEARER with the properties of Kafka's Java client."""

import base64
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from klamm.kafka_client.client_settings import ClientSettings, Login
from klamm.proto.errors import KafkaConfigurationError


def login(url: str, options: str = 'clientId="ann" clientSecret="secret"') -> Login | None:
    properties = {
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.oauthbearer.token.endpoint.url": url,
        "sasl.jaas.config": f"OAuthBearerLoginModule required {options};",
    }
    return ClientSettings.at("kafka:9092", properties).bearer_login()


class Provider(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        is_known = base64.b64decode(self.headers["Authorization"].split()[1]) == b"ann:secret"
        self.send_response_only(200 if is_known else 401)
        self.end_headers()
        self.wfile.write(b'{"access_token": "%s"}' % body)


def test_a_token_comes_from_a_file_with_the_extensions(tmp_path: Path) -> None:
    (tmp_path / "token").write_text("abc\n")
    assert login((tmp_path / "token").as_uri(), 'extension_pool="7"') == ("OAUTHBEARER", "pool=7\1", "abc")


def test_a_token_comes_from_a_provider_that_knows_the_client() -> None:
    with HTTPServer(("127.0.0.1", 0), Provider) as server:
        url = f"http://127.0.0.1:{server.server_port}/token"
        answering = threading.Thread(target=lambda: [server.handle_request() for _ in range(2)], daemon=True)
        answering.start()
        found = login(url, 'clientId="ann" clientSecret="secret" scope="kafka"')
        assert found == ("OAUTHBEARER", "", "grant_type=client_credentials&scope=kafka")
        with pytest.raises(KafkaConfigurationError, match="401"):
            login(url, 'clientId="ann" clientSecret="wrong"')
        answering.join()


def test_a_secret_is_not_sent_over_plain_http_to_another_machine() -> None:
    with pytest.raises(KafkaConfigurationError, match="https"):
        login("http://login.example.org/token")
