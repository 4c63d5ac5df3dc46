"""`klamm registry` on a secure cluster, set up as docs/operations/registry.md says, with confluent-kafka."""

import base64
import json
import re
import shutil
import signal
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import httpx
import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory, text_format
from harness.identity_provider import AUDIENCE, ISSUER, IdentityProvider
from harness.klamm_command import KLAMM
from harness.repository import ROOT
from harness.samples import run_python, run_shell, sample
from harness.waiting import PROMPT_S, WAIT_S, wait_for
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.client_settings import settings_path
from klamm.transport.tls.authority import CertificateAuthority

PASSWORD = "pass:wörd"
PROVIDER = IdentityProvider("ES256")


def avro(*fields: str) -> str:
    described = [{"name": name, "type": "string", "default": ""} for name in fields]
    return json.dumps({"type": "record", "name": "Order", "fields": described})


@contextmanager
def started(folder: Path, command: str) -> Iterator[subprocess.Popen[str]]:
    """Its log is in registry.log. It must stop cleanly."""
    with (
        (folder / "registry.log").open("w") as log,
        subprocess.Popen(
            [KLAMM, *command.split()[1:]], cwd=folder, stdout=subprocess.PIPE, stderr=log, text=True
        ) as it,
    ):
        try:
            yield it
        finally:
            it.send_signal(signal.SIGTERM)
    text = (folder / "registry.log").read_text()
    assert (it.returncode, "Traceback" in text, PASSWORD in text) == (0, False, False), text


@dataclass
class Setup:
    cluster: LocalCluster
    folder: Path
    authority: CertificateAuthority  # of clients
    url: str = ""
    monitoring: str = ""

    def shell(self, commands: str) -> str:
        login = settings_path(self.cluster.data_folder, "klamm", "admin")
        variables = {"KLAMM_BOOTSTRAP_SERVERS": self.cluster.bootstrap_servers, "KLAMM_CLIENT_CONFIG": str(login)}
        return run_shell(commands, self.folder, variables)

    def user(self, name: str, *operations: str, topic: str | None = None) -> str:
        self.cluster.add_user(name, PASSWORD)
        if operations:
            self.cluster.allow(name, *operations, topic=topic)
        return name

    def confluent(self, user: str) -> SchemaRegistryClient:
        tls = {"ssl.ca.location": str(self.folder / "ca.pem")}
        return SchemaRegistryClient({"url": self.url, "basic.auth.user.info": f"{user}:{PASSWORD}", **tls})

    def ask(self, user: str | None, request: str, body: Any = None, key: Path | None = None, **headers: str) -> Any:
        tls = ssl.create_default_context(cafile=self.folder / "ca.pem")
        if key is not None:
            tls.load_cert_chain(key)
        method, path = request.split()
        login = None if user is None else (user, PASSWORD)
        return httpx.request(
            method, self.url + path, json=body, auth=login, headers=headers, verify=tls, timeout=WAIT_S
        )


@pytest.fixture(scope="module")
def keys_url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    folder = tmp_path_factory.mktemp("provider")
    (folder / "keys").write_bytes(PROVIDER.key_set)
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=folder)) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        yield f"http://127.0.0.1:{server.server_port}/keys"
        server.shutdown()


@pytest.fixture(scope="module")
def setup(tmp_path_factory: pytest.TempPathFactory, keys_url: str) -> Iterator[Setup]:
    folder = tmp_path_factory.mktemp("registry")
    config = {
        "sasl.enabled.mechanisms": "SCRAM-SHA-512,OAUTHBEARER",
        "sasl.oauthbearer.jwks.endpoint.url": keys_url,
        "sasl.oauthbearer.expected.audience": AUDIENCE,
        "sasl.oauthbearer.expected.issuer": ISSUER,
        "ssl.principal.mapping.rules": "RULE:^CN=app-(.*)$/$1/",
    }
    with LocalCluster(1, 1, combined=True, secure=True, broker_config=config) as cluster:
        setup = Setup(cluster, folder, CertificateAuthority.create("Clients", time.time()))
        (folder / "clients.pem").write_bytes(setup.authority.certificate)
        setup.shell("klamm certs ca my-cluster\n" + sample("registry-certificate", {"10.0.0.5": "127.0.0.1"}))
        authorities = (cluster.data_folder / "security/ca.pem", folder / "certs/ca.pem")  # a local one keeps no key
        (folder / "ca.pem").write_bytes(b"".join(map(Path.read_bytes, authorities)))
        cluster.add_user("registry", "CHANGE-ME")
        print_sample, start = sample("registry-start").splitlines()
        setup.shell(sample("registry-acls") + print_sample)
        path = folder / "registry.properties"
        text = re.sub(r"10\.0\.0\.5:\d+", "127.0.0.1:0", path.read_text()).replace("/etc/klamm", str(folder))
        text = re.sub(r"10\.0\.0\.1:.*", cluster.bootstrap_servers, text).replace("factor=3", "factor=1")
        more = "ssl.client.auth=requested", "ssl.truststore.location=clients.pem", "trusted.proxies=127.0.0.1"
        path.write_text("\n".join((text, *more, "authentication.cache.ms=300")))
        with started(folder, start) as process:
            assert process.stdout is not None
            ready = re.match(r"READY .* url=(\S+) http=(\S+)", process.stdout.readline())
            assert ready, (folder / "registry.log").read_text()
            setup.url, setup.monitoring = ready[1], f"http://{ready[2]}"
            yield setup


def test_producers_and_consumers_need_only_the_permissions_of_their_topic(setup: Setup) -> None:
    shop, billing = setup.user("shop", "write", topic="orders"), setup.user("billing", "read", topic="orders")
    other = setup.user("other", "all", topic="mail")
    context = SerializationContext("orders", MessageField.VALUE)
    with setup.confluent(shop) as writer, setup.confluent(billing) as reader, setup.confluent(other) as outsider:
        data = AvroSerializer(writer, avro("item"))({"item": "lamp"}, context)
        assert AvroDeserializer(reader)(data, context) == {"item": "lamp"}
        with pytest.raises(SchemaRegistryError, match="403"):
            AvroSerializer(reader, avro("item", "more"))({}, context)
        with pytest.raises(SchemaRegistryError, match="403"):
            outsider.get_schema(int.from_bytes(data[1:5]))
        assert "orders-value" not in outsider.get_subjects()
    assert setup.ask(setup.user("idle"), "GET /associations/resources/-/orders").json() == []
    in_context = {"schema": avro("item")}
    assert setup.ask(shop, "POST /subjects/:.test:orders-key/versions", in_context).status_code == 403
    operator = setup.user("operator")
    setup.shell("klamm acls add --allow-principal User:operator --cluster --operation AlterConfigs")
    wait_for(lambda: setup.ask(operator, "PUT /config/:.test:", {"compatibility": "FULL"}).status_code == 200)
    assert setup.ask(shop, "POST /subjects/:.test:orders-key/versions", in_context).status_code == 200
    log = (setup.folder / "registry.log").read_text()
    assert "changed principal='User:shop' host=127.0.0.1 what=register_schema subject='orders-value'" in log
    assert "registry_denied principal='User:other' host=127.0.0.1 action=read id=" in log
    assert setup.ask(other, "POST /contexts/.test/subjects/orders-key/versions", in_context).status_code == 403
    for request in ("DELETE /subjects/orders-value", "PUT /config/orders-value", "PUT /config", "PUT /config/:.test:"):
        assert setup.ask(shop, request, {"compatibility": "NONE"}).status_code == 403, request
    assert setup.ask(other, "PUT /config/mail-value", {"compatibility": "NONE"}).status_code == 200
    assert setup.ask(other, "PUT /mode/mail-value", {"mode": "IMPORT"}).status_code == 403
    program = sample("registry-login", {"https://10.0.0.5:8081": setup.url, "PASSWORD": PASSWORD})
    assert "'orders-value'" in run_python(program, setup.folder)


def priced(*money_fields: str) -> Any:
    """A Protobuf message whose file imports shop/money.proto."""
    fields = " ".join(
        f'field {{name: "{name}" number: {n + 1} type: TYPE_INT64}}' for n, name in enumerate(money_fields)
    )
    pool = descriptor_pool.DescriptorPool()
    for text in (
        f'name: "shop/money.proto" message_type {{name: "Money" {fields}}}',
        'name: "p.proto" dependency: "shop/money.proto" message_type {name: "Priced" '
        'field {name: "price" number: 1 type: TYPE_MESSAGE type_name: ".Money"}}',
    ):
        pool.Add(text_format.Parse(f'{text} syntax: "proto3"', descriptor_pb2.FileDescriptorProto()))
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("Priced"))


def test_producers_share_an_import_and_need_a_permission_to_change_it(setup: Setup) -> None:
    def serialize(user: str, kind: Any) -> bytes | None:
        with setup.confluent(user) as client:
            return ProtobufSerializer(kind, client)(kind(), SerializationContext(user, MessageField.VALUE))

    for user in ("first", "second"):
        assert serialize(setup.user(user, "write", topic=user), priced("cents"))
    with pytest.raises(SchemaRegistryError, match="403"):
        serialize("second", priced("cents", "tax"))
    assert setup.ask("second", "DELETE /subjects/shop%2Fmoney.proto").status_code == 403
    setup.cluster.allow("first", "write", topic="shop_money.proto")

    def may_change() -> bytes | None:
        with suppress(SchemaRegistryError):  # the registry remembers a refusal for a moment
            return serialize("first", priced("cents", "tax"))
        return None

    wait_for(may_change)


def test_each_kind_of_login_names_the_same_user_and_can_be_wrong(setup: Setup) -> None:
    ann = setup.user("ann", "write", topic="logins")
    register = "POST /subjects/logins-value/versions", {"schema": '"string"'}
    for name in ("app-ann", "app-bob", "unmapped"):
        (setup.folder / name).write_bytes(setup.authority.issue(name))
    keys = [setup.folder / name for name in ("app-ann", "app-bob", "unmapped")]
    assert [setup.ask(None, *register, key).status_code for key in keys] == [200, 403, 401]
    tokens = PROVIDER.token(ann), PROVIDER.token("bob"), PROVIDER.token(ann, exp=1)
    assert [setup.ask(None, *register, Authorization=f"Bearer {each}").status_code for each in tokens] == [
        200,
        403,
        401,
    ]
    assert [setup.ask(user, *register).status_code for user in (ann, "nobody", None)] == [200, 401, 401]
    setup.cluster.remove_user(ann)
    wait_for(lambda: setup.ask(ann, *register).status_code == 401, timeout_s=PROMPT_S)


def test_an_acl_for_a_host_sees_the_http_client_and_ends_a_permission(setup: Setup) -> None:
    user = setup.user("roaming", "write", topic="hosts")

    def status(address: str) -> int:
        request = "POST /subjects/hosts-value/versions", {"schema": '"long"'}
        return int(setup.ask(user, *request, **{"X-Forwarded-For": address}).status_code)

    assert status("10.0.0.7") == 200
    setup.shell("klamm acls add --deny-principal User:roaming --operation Write --topic hosts --deny-host 10.0.0.7")
    wait_for(lambda: status("10.0.0.7") == 403, timeout_s=PROMPT_S)
    assert status("10.0.0.8") == 200


def test_failed_logins_from_one_address_do_not_lock_out_another(setup: Setup) -> None:
    user = setup.user("victim")

    def status(address: str, password: str) -> int:
        login = base64.b64encode(f"{user}:{password}".encode()).decode()
        headers = {"X-Forwarded-For": address, "Authorization": f"Basic {login}"}
        return int(setup.ask(None, "GET /subjects", **headers).status_code)

    assert [status("127.0.0.9", f"guess-{number}") for number in range(11)] == [401] * 10 + [429]
    assert status("127.0.0.21", PASSWORD) == 200


def test_it_has_the_metrics_that_page_alerts_and_dashboard_name(setup: Setup) -> None:
    assert setup.ask(None, "GET /subjects").status_code == 401
    setup.shell(sample("registry-monitoring"))
    texts = [(setup.folder / name).read_text() for name in ("registry-alerts.yml", "registry-dashboard.json")]
    page = (ROOT / "docs/operations/registry.md").read_text()
    served = set(re.findall(r"klamm_registry_\w+", httpx.get(f"{setup.monitoring}/metrics").text))
    assert set(re.findall(r"klamm_registry_\w+", " ".join([*texts, page]))) <= served
    if shutil.which("promtool"):
        assert "SUCCESS" in setup.shell("promtool check rules registry-alerts.yml")


def test_without_brokers_it_is_not_ready(setup: Setup) -> None:
    user = setup.user("patient")
    assert httpx.get(f"{setup.monitoring}/readyz").status_code == 200
    setup.cluster.pause(1)
    try:
        wait_for(lambda: httpx.get(f"{setup.monitoring}/readyz").status_code == 503)
        assert httpx.get(f"{setup.monitoring}/healthz").status_code == 200
    finally:
        setup.cluster.resume(1)
    wait_for(lambda: httpx.get(f"{setup.monitoring}/readyz").status_code == 200)
    assert setup.ask(user, "GET /subjects").json() == []


def test_it_waits_for_a_cluster_says_so_and_can_be_stopped(tmp_path: Path) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        (tmp_path / "file").write_text("http.listener=none")
        servers = f"127.0.0.1:{closed.getsockname()[1]}"
        with started(tmp_path, f"klamm registry --config file --port 0 --bootstrap-servers {servers}") as process:
            assert process.stdout is not None
            assert re.match(f"STARTING waiting for the cluster: .*{servers}", process.stdout.readline())


def test_users_of_a_password_file_have_the_permissions_of_their_names_also_from_a_page(
    setup: Setup, tmp_path: Path
) -> None:
    in_cluster, page = setup.user("in-cluster", "write", topic="notes"), "https://ui.example.com"
    setup.shell("klamm acls add --allow-principal User:in-file --topic notes --operation Write")
    (tmp_path / "users").write_text(f"in-file: {PASSWORD},dev\nno-permissions: {PASSWORD},dev")
    (tmp_path / "jaas").write_text(
        'Users { org.eclipse.jetty.jaas.spi.PropertyFileLoginModule required file="users"; };'
    )
    shutil.copy(setup.folder / "clients.pem", tmp_path)
    (tmp_path / "file").write_text(
        f"{(setup.folder / 'registry.properties').read_text()}\nauthentication.method=BASIC\n"
        f"authentication.realm=Users\njava.security.auth.login.config=jaas\naccess.control.allow.origin={page}"
    )
    with started(tmp_path, "klamm registry --config file") as process:
        assert process.stdout is not None
        other = replace(setup, url=re.findall(r"url=(\S+)", process.stdout.readline())[0])
        for user, status in (("in-file", 200), ("no-permissions", 403), (in_cluster, 401), (None, 401)):
            response = other.ask(user, "POST /subjects/notes-value/versions", {"schema": avro("a")}, Origin=page)
            assert (response.status_code, response.headers["Access-Control-Allow-Origin"]) == (status, page)
