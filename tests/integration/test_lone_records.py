"""Records that are sent one at a time use the Kafka port of real brokers."""

from __future__ import annotations

import logging
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from klamm.client import Admin, NewTopic, Producer
from klamm.client.produce import shortcut
from klamm.deploy.local import LocalCluster
from klamm.proto.errors import KafkaError
from klamm.transport.tls import ssl_contexts
from klamm.transport.tls.authority import CertificateAuthority
from klamm.transport.tls.certificates import Certificates, TlsFiles

pytestmark = pytest.mark.integration

FORKS = """
import os, sys
from klamm.client import Producer, errors
producer = Producer(bootstrap_servers=sys.argv[1])
for number in range(30):
    producer.send(sys.argv[2], b"x").get(20)
    if number >= 20 and not os.fork():
        try:
            Producer(bootstrap_servers=sys.argv[1])
        except errors.IllegalStateError:
            sys.exit(0)
        sys.exit(1)
    assert number < 20 or os.wait()[1] == 0
"""


def test_threads_that_wait_for_each_record(clean_cluster: LocalCluster, fresh_topic: str) -> None:
    servers = clean_cluster.bootstrap_servers
    with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers, client_id="lone") as producer:
        admin.create_topics([NewTopic(fresh_topic, 1, 3)])

        def send(_: int) -> int:
            return producer.send(fresh_topic, b"x").get(30).offset

        assert [send(number) for number in range(50)] == list(range(50))
        assert "KAFKA" in {each.listener for each in admin.list_connections("lone").connections}
        with ThreadPoolExecutor(3) as threads:
            assert sorted(threads.map(send, range(200))) == list(range(50, 250))


def test_a_forked_child_is_refused_and_the_parent_goes_on(clean_cluster: LocalCluster, fresh_topic: str) -> None:
    subprocess.run([sys.executable, "-c", FORKS, clean_cluster.bootstrap_servers, fresh_topic], check=True, timeout=60)


def _writer(cluster: LocalCluster, user: str, mechanism: str, **more: Any) -> Producer:
    """A producer of a new user, who may write to the topic of the same name."""
    cluster.add_user(user)
    cluster.allow(user, "write", topic=user)
    settings = cluster.client_settings("klamm", user, mechanism)
    return Producer(**settings, client_id=user, **more)


@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-512", "PLAIN"])
def test_a_secure_cluster_sees_the_same_user_until_it_is_removed(
    secure_cluster: LocalCluster, mechanism: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    user, sent, send = f"lone-{mechanism}", [], shortcut.Shortcut.send
    monkeypatch.setattr(shortcut.Shortcut, "send", lambda *arguments: sent.append(send(*arguments)))
    with (
        Admin(**secure_cluster.client_settings("klamm", "admin")) as admin,
        _writer(secure_cluster, user, mechanism, delivery_timeout_ms=3000, request_timeout_ms=2000) as producer,
    ):
        admin.create_topics([NewTopic(user, 1, 3)])
        secure_cluster.wait_until(lambda: producer.send(user, b"x").get(30) and len(sent) > 3)
        seen = {(each.listener, each.user, each.software) for each in admin.list_connections(user).connections}
        assert {each[0] for each in seen} == {"GRPC", "KAFKA"}
        assert {(each[1].removeprefix("User:"), each[2].split()[0]) for each in seen} == {(user, "klamm")}
        secure_cluster.remove_user(user)
        with pytest.raises(KafkaError):
            for _ in range(2000):  # until the leader has heard of it
                producer.send(user, b"x").get(30)


@pytest.mark.parametrize("failure", ["CERTIFICATE_VERIFY_FAILED", "Authentication failed"])
def test_after_a_refusal_the_records_go_over_grpc(
    secure_cluster: LocalCluster, failure: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    user, authenticate = f"refused-{len(failure)}", shortcut.Shortcut._authenticate

    def wrong_password(self: Any, message: bytes, exchange_id: str) -> Any:
        return authenticate(self, message + b"x", exchange_id)

    if failure == "Authentication failed":
        monkeypatch.setattr(shortcut.Shortcut, "_authenticate", wrong_password)
    else:
        other = CertificateAuthority.create("Other", time.time()).certificate.decode()
        context = ssl_contexts.client_context(Certificates(TlsFiles((), (other,))))
        monkeypatch.setattr(ssl_contexts, "client_context", lambda _: context)
    monkeypatch.setattr(shortcut, "IDLE_S", -1)
    caplog.set_level(logging.INFO, shortcut.__name__)
    with (
        Admin(**secure_cluster.client_settings("klamm", "admin")) as admin,
        _writer(secure_cluster, user, "PLAIN") as producer,
    ):
        admin.create_topics([NewTopic(user, 1, 3)])
        secure_cluster.wait_until(lambda: producer.send(user, b"x").get(30) and failure in caplog.text)
        for _ in range(30):
            producer.send(user, b"x").get(30)
    assert caplog.text.count("kafka_port_not_used") == 1
