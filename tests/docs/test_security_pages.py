"""The settings and `klamm certs` commands on the pages about security do what these pages say."""

import shlex
from pathlib import Path

from harness.klamm_command import run_klamm
from harness.samples import sample
from klamm.broker.listeners import ListenerSecurity
from klamm.broker.settings.config import BrokerConfig
from klamm.deploy.node.config import CombinedConfig
from klamm.node.security.principal_rules import user_name
from klamm.node.settings.node_config import parse_properties

BROKER = "node.id=1\nlog.dirs=/data\ncontroller.quorum.bootstrap.servers=127.0.0.1:9292\n"
NODE = """
node.id=1
log.dirs=/data
controller.quorum.voters=1@10.0.0.1:9292
listeners=CONTROLLER://10.0.0.1:9292,GRPC://10.0.0.1:9192,NODES://10.0.0.1:9392
"""


def broker(more: str = "") -> BrokerConfig:
    """With the listeners of the recipe in docs/security/index.md."""
    return BrokerConfig.from_properties(parse_properties(BROKER + sample("logins-listener") + more))


def for_clients(more: str = "") -> ListenerSecurity:
    kafka = broker(more).kafka
    assert kafka is not None
    [listener] = [each for each in kafka.listeners if each.name == "CLIENTS"]
    return listener.security


def test_a_node_takes_its_certificate_and_the_next_one(tmp_path: Path) -> None:
    for line in (sample("certs-create") + sample("certs-renew")).splitlines():
        done = run_klamm(*shlex.split(line)[1:], folder=tmp_path, is_known=True)
        assert done.returncode == 0, done.stderr
    assert "node-1.example.org" in done.stdout and "klamm://orders/broker/1" in done.stdout
    for file in ("certs/node-1.pem", "node-1-new.pem"):
        paths = {"/etc/klamm/node.pem": tmp_path / file, "/etc/klamm/ca.pem": tmp_path / "certs" / "ca.pem"}
        config = CombinedConfig.parse(NODE + sample("certs-settings", paths))
        assert config.network.is_closed and config.network.cluster == "orders"


def test_the_listener_for_the_network_has_tls_and_passwords() -> None:
    security = for_clients()
    assert security.tls is not None and security.tls.files.key_store == (Path("/etc/klamm/kafka-1.pem"),)
    assert security.sasl is not None and security.sasl.mechanisms == ("SCRAM-SHA-512",)


def test_users_in_jaas() -> None:
    sasl = for_clients(sample("logins-jaas")).sasl
    assert sasl is not None and sasl.mechanisms == ("PLAIN",)
    assert sasl.users == {"ann": "a-long-secret", "bob": "another-one"}


def test_tokens_need_the_issuer_and_the_audience() -> None:
    lines = sample("logins-tokens").splitlines(keepends=True)
    sasl = for_clients("".join(lines)).sasl
    assert sasl is not None and "OAUTHBEARER" in sasl.mechanisms
    for word in ("issuer", "audience"):
        security = for_clients("".join(line for line in lines if word not in line))
        assert security.sasl is not None and "OAUTHBEARER" not in security.sasl.mechanisms
        assert f"expected.{word}" in security.closed[0]


def test_the_rule_shortens_a_subject() -> None:
    by_certificate = (
        "listener.security.protocol.map=LOCAL:PLAINTEXT,CLIENTS:SSL\n"
        "ssl.client.auth=required\nssl.truststore.location=/ca.pem\n"
    )
    rules = for_clients(by_certificate + sample("logins-principal-rule")).principal_rules
    assert user_name(rules, "CN=ann,O=Example") == "ann"
