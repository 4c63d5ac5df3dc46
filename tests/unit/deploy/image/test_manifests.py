"""The pods of the Kubernetes manifests and of the Helm chart: their settings, keys, and who can reach them."""

import base64
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest
from harness.manifests import (
    Manifest,
    chart_manifests,
    chart_notes,
    config_map,
    expanded,
    plain_manifests,
    the_one,
    variables_of,
)
from harness.samples import sample
from harness.stored_object import StoredObject
from klamm.broker.settings.config import BrokerConfig
from klamm.deploy.image import certificates
from klamm.deploy.image.environment import node_settings
from klamm.deploy.node.config import CombinedConfig
from klamm.node.security.authorization import STANDARD_AUTHORIZER
from klamm.node.settings.node_config import parse_properties

pytestmark = pytest.mark.job("operations")

EXTERNAL = {"type": "LoadBalancer", "addresses": [f"kafka-{node}.example.org:9094" for node in range(4)]}
SECURITY = {"adminSecretName": "ours"}
type Start = Callable[[list[Manifest], str], BrokerConfig | CombinedConfig]


@cache
def four_pods_of_the_chart() -> list[Manifest]:
    return chart_manifests(nodes=4, allowInsecure=True, external=EXTERNAL)


both = pytest.mark.parametrize("make", [cache(plain_manifests), four_pods_of_the_chart], ids=["plain", "chart"])


def pod_of(manifests: list[Manifest]) -> Manifest:
    return the_one(manifests, "StatefulSet")["spec"]["template"]["spec"]


@pytest.fixture
def start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Start:
    """Runs the first container of a pod, and reads the settings of its node."""
    monkeypatch.setattr(certificates, "KubernetesObject", lambda _, name: StoredObject(name))

    def start_pod(manifests: list[Manifest], name: str) -> BrokerConfig | CombinedConfig:
        (first,), (node, _) = pod_of(manifests)["initContainers"], pod_of(manifests)["containers"]
        folder = tmp_path / name
        folder.mkdir()
        given = [expanded(argument, variables_of(first, name)) for argument in first["command"][3:] + first["args"]]
        assert certificates.main([argument.replace("/etc/kafka/node", str(folder)) for argument in given]) == 0
        mounted = config_map(manifests, "events-settings")[name] if name.startswith("events") else ""
        settings = node_settings({"HOSTNAME": name} | variables_of(node, name), mounted=mounted)
        file = folder / "node.properties"
        file.write_text(settings.text.replace("/etc/kafka/node", str(folder)))
        return CombinedConfig.load(file) if "controller" in settings.roles else BrokerConfig.load(file)

    return start_pod


@both
def test_the_pods_are_one_closed_cluster_to_which_brokers_can_be_added(
    make: Callable[[], list[Manifest]], start: Start
) -> None:
    name = the_one(make(), "StatefulSet")["metadata"]["name"]
    for ordinal in range(4):
        config = start(make(), f"{name}-{ordinal}")
        host = f"{name}-{ordinal}.{name}-nodes"
        assert isinstance(config, CombinedConfig) == (ordinal < 3)
        if isinstance(config, CombinedConfig):
            assert config.controller.network.is_closed
            assert str(config.controller.voters[config.controller.node_id]) == f"{host}:9292"
            config = config.broker
        assert config.network.is_closed
        assert (config.node_id, str(config.advertised_for_nodes)) == (ordinal, f"{host}:9392")


@both
def test_a_node_cannot_ask_for_the_authority_and_an_update_leaves_it(make: Callable[[], list[Manifest]]) -> None:
    pod = pod_of(make())
    name = the_one(make(), "StatefulSet")["metadata"]["name"]
    kept = [f"{name}-formed", f"{name}-authority"]
    assert not [manifest for manifest in make() if manifest["metadata"]["name"] in kept], (
        "an uninstall would delete them"
    )
    assert pod["automountServiceAccountToken"] is False
    assert not any("secret" in volume for volume in pod["volumes"])
    assert "account" not in {mount["name"] for mount in pod["containers"][0]["volumeMounts"]}
    rules = the_one(make(), "Role")["rules"]
    assert [rule["resourceNames"] for rule in rules] == [[name] for name in kept]
    assert all(rule["verbs"] == ["get", "create", "patch"] for rule in rules)
    assert [subject["name"] for subject in the_one(make(), "RoleBinding")["subjects"]] == [pod["serviceAccountName"]]


@pytest.mark.hole("28-open-port")
@both
def test_only_the_ports_for_clients_are_open_to_every_pod(make: Callable[[], list[Manifest]]) -> None:
    rules = the_one(make(), "NetworkPolicy")["spec"]["ingress"]
    assert {port["port"] for rule in rules if not rule.get("from") for port in rule["ports"]} <= {
        9092,
        9094,
        9192,
        9194,
    }
    (monitoring,) = (rule["from"] for rule in rules if {"port": 9404} in rule.get("ports", ()))
    assert monitoring == [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "monitoring"}}}]


def test_clients_outside_need_tls_and_a_password_by_default(start: Start) -> None:
    config = start(four_pods_of_the_chart(), "events-3")
    assert isinstance(config, BrokerConfig) and config.kafka is not None
    (outside,) = (listener for listener in config.kafka.listeners if listener.name == "EXTERNAL")
    assert outside.security.tls is not None and outside.security.sasl is not None


def test_one_value_gives_every_port_for_clients_tls_logins_and_acls(start: Start) -> None:
    config = start(chart_manifests(nodes=4, security=SECURITY, external=EXTERNAL), "events-3")
    assert isinstance(config, BrokerConfig)
    listeners = config.client_listeners
    protected = {listener.name for listener in listeners if listener.security.tls and listener.security.sasl}
    assert protected == {listener.name for listener in listeners} == {"KAFKA", "GRPC", "EXTERNAL", "GRPC_EXTERNAL"}
    assert config.properties["authorizer.class.name"].endswith("StandardAuthorizer")
    assert config.properties["super.users"] == "User:admin"


def test_a_secure_chart_takes_the_settings_of_the_security_guides() -> None:
    settings = parse_properties(sample("logins-listener") + sample("acls-settings"))
    for of_each_node in ("listeners", "advertised.listeners"):
        with pytest.raises(ValueError, match=r"security\.adminSecretName"):
            chart_manifests(settings={of_each_node: settings.pop(of_each_node)})
    manifests = chart_manifests(security=SECURITY, settings=settings | {"super.users": ["User:ann"]})
    read = parse_properties(config_map(manifests, "events-settings")["events-0"])
    assert read["listener.security.protocol.map"].startswith("KAFKA:SASL_SSL,GRPC:SASL_SSL,")
    assert read["super.users"] == "User:admin;User:ann"
    assert "listener.name.kafka.ssl.keystore.location" not in read
    assert read["listener.name.grpc.ssl.keystore.location"] == "/etc/kafka/node/node.pem"


@pytest.mark.parametrize(
    "settings",
    [
        {"listener.security.protocol.map": "GRPC: plaintext"},
        {"sasl.enabled.mechanisms": "OAUTHBEARER"},
        {"authorizer.class.name": "none"},
    ],
)
def test_settings_can_neither_open_a_secure_chart_nor_lock_out_its_administrator(settings: dict[str, str]) -> None:
    with pytest.raises(ValueError, match="settings: "):
        chart_manifests(security=SECURITY, settings=settings)


@pytest.mark.hole("58-chart-without-acls")
@pytest.mark.parametrize(
    ("security", "protocol"),
    [({}, "SASL_SSL"), (SECURITY, "PLAINTEXT"), (SECURITY, "SASL_PLAINTEXT"), (SECURITY, "SSL")],
)
def test_an_insecure_port_for_clients_outside_must_be_confirmed(security: dict[str, str], protocol: str) -> None:
    values = {"nodes": 4, "security": security, "external": EXTERNAL | {"protocol": protocol}}
    with pytest.raises(ValueError, match="allowInsecure=true"):
        chart_manifests(**values)
    assert "OUTSIDE" in chart_notes(allowInsecure=True, **values)


@pytest.mark.hole("67-chart-settings")
@pytest.mark.parametrize(
    "opening",
    [
        {"settings": {"allow.everyone.if.no.acl.found": True}},
        {"settings": {"allow.everyone.if.no.acl.found": " TRUE"}},
        {"settings": {"allow.everyone.if.no.acl.found": "${env:IS_OPEN}"}},
        {"settings": {"authorizer.class.name": "${env:AUTHORIZER}"}},
        {"settings": {"super.users": ["User:ANONYMOUS", "User:ann"]}},
        {"extraEnv": [{"name": "KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND", "value": "true"}]},
        {"extraEnv": [{"name": "KAFKA_CFG_SUPER_USERS", "value": "User:ANONYMOUS"}]},
        {"extraEnv": [{"name": "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "value": "EXTERNAL:PLAINTEXT"}]},
        {
            "external": EXTERNAL | {"protocol": "SSL"},
            "settings": {"ssl.client.auth": "required"},
            "extraEnv": [{"name": "KAFKA_LISTENER_NAME_EXTERNAL_SSL_CLIENT_AUTH", "value": "none"}],
        },
        {
            "external": EXTERNAL | {"protocol": "SSL", "grpc": True},
            "settings": {"ssl.client.auth": "required", "listener.name.grpc_external.ssl.client.auth": "none"},
        },
    ],
)
def test_settings_that_open_a_secure_cluster_to_clients_outside_must_be_confirmed(opening: dict[str, object]) -> None:
    values = {"nodes": 4, "security": SECURITY, "external": EXTERNAL} | opening
    with pytest.raises(ValueError, match="allowInsecure=true"):
        chart_manifests(**values)
    assert "OUTSIDE" in chart_notes(allowInsecure=True, **values)


def test_settings_that_open_nothing_to_clients_outside_need_no_confirmation() -> None:
    assert chart_manifests(security=SECURITY, settings={"allow.everyone.if.no.acl.found": True})
    settings = {"allow.everyone.if.no.acl.found": False, "super.users": "User:ann"}
    variables = [{"name": "KAFKA_NUM_PARTITIONS", "value": "3"}]
    assert "OUTSIDE" not in chart_notes(
        nodes=4, security=SECURITY, external=EXTERNAL, settings=settings, extraEnv=variables
    )


@pytest.mark.parametrize("name", [" allow.everyone.if.no.acl.found", "a=b\nallow.everyone.if.no.acl.found"])
def test_a_setting_cannot_hide_from_the_checks_behind_another_spelling(name: str) -> None:
    with pytest.raises(ValueError, match="settings: "):
        chart_manifests(nodes=4, security=SECURITY, external=EXTERNAL, settings={name: True})


@pytest.mark.parametrize(
    ("values", "authorizer"),
    [
        ({}, None),
        ({"settings": {"authorizer.class.name": ""}}, ""),
        ({"allowInsecure": True}, "none"),
        ({"allowInsecure": True, "settings": {"authorizer.class.name": ""}}, "none"),
        ({"allowInsecure": True, "security": SECURITY}, STANDARD_AUTHORIZER),
        ({"allowInsecure": True, "settings": {"authorizer.class.name": STANDARD_AUTHORIZER}}, STANDARD_AUTHORIZER),
    ],
)
def test_only_a_confirmation_lets_the_nodes_ignore_stored_acls(
    values: dict[str, object], authorizer: str | None, start: Start
) -> None:
    config = start(chart_manifests(nodes=4, **values), "events-3")
    assert isinstance(config, BrokerConfig)
    assert config.properties.get("authorizer.class.name") == authorizer


def test_clients_outside_may_log_in_with_certificates() -> None:
    settings = {"listener.name.external.ssl.client.auth": "required"}
    assert chart_manifests(nodes=4, security=SECURITY, external=EXTERNAL | {"protocol": "SSL"}, settings=settings)


def test_the_notes_warn_of_a_cluster_without_logins() -> None:
    assert "DELETE EVERYTHING" in chart_notes()
    assert "DELETE EVERYTHING" in chart_notes(allowInsecure=True)
    assert "DELETE EVERYTHING" not in chart_notes(security=SECURITY)


@pytest.mark.parametrize("own_secret", ["", "own"])
def test_the_clients_of_a_secure_chart_get_no_private_key_of_the_nodes(own_secret: str) -> None:
    registry = {"enabled": True, "secretName": "registry"}
    manifests = chart_manifests(security=SECURITY, registry=registry, certificates={"secretName": own_secret})
    for pod in (the_one(manifests, "Pod")["spec"], the_one(manifests, "Deployment")["spec"]["template"]["spec"]):
        volumes = {volume["name"]: volume for volume in pod["volumes"]}
        assert volumes.keys() == {mount["name"] for mount in pod["containers"][0]["volumeMounts"]}
        assert volumes["authority"]["secret"] == {
            "secretName": own_secret or "events-authority",
            "items": [{"key": "ca.pem", "path": "ca.pem"}],
        }


def test_the_sdk_outside_has_a_port_that_is_protected_like_that_for_kafka_clients(start: Start) -> None:
    manifests = chart_manifests(
        nodes=4,
        allowInsecure=True,
        external=EXTERNAL,
        settings={"listener.name.external.sasl.enabled.mechanisms": "SCRAM-SHA-512"},
    )
    config = start(manifests, "events-3")
    assert isinstance(config, BrokerConfig)
    listeners = {listener.name: listener for listener in config.client_listeners}
    grpc = listeners["GRPC_EXTERNAL"]
    assert str(grpc.advertised) == "kafka-3.example.org:9194"
    assert grpc.security.tls is not None and grpc.security.tls == listeners["EXTERNAL"].security.tls
    assert grpc.security.sasl is not None and list(grpc.security.sasl.mechanisms) == ["SCRAM-SHA-512"]
    (service,) = (manifest for manifest in manifests if manifest["metadata"]["name"] == "events-3-external")
    targets = {port["port"]: port["targetPort"] for port in service["spec"]["ports"]}
    assert {"name": targets[9194], "containerPort": grpc.listen.port} in pod_of(manifests)["containers"][0]["ports"]
    assert {"port": grpc.listen.port} in the_one(manifests, "NetworkPolicy")["spec"]["ingress"][0]["ports"]
    assert "9194" not in str(chart_manifests(nodes=4, allowInsecure=True, external=EXTERNAL | {"grpc": False}))


def test_the_sdk_gets_no_listener_that_lacks_a_protection_from_a_variable() -> None:
    variables = [{"name": "KAFKA_LISTENER_NAME_EXTERNAL_SSL_CLIENT_AUTH", "value": "required"}]
    assert "GRPC_EXTERNAL" not in str(
        chart_manifests(nodes=4, allowInsecure=True, external=EXTERNAL, extraEnv=variables)
    )
    assert "GRPC_EXTERNAL" in str(
        chart_manifests(nodes=4, allowInsecure=True, external=EXTERNAL | {"grpc": True}, extraEnv=variables)
    )


@pytest.mark.parametrize(
    ("values", "is_warned"),
    [({"nodes": 1}, True), ({"nodes": 2}, True), ({"nodes": 3, "controllers": 1}, True), ({"nodes": 3}, False)],
)
def test_the_notes_warn_of_a_single_controller(values: dict[str, int], is_warned: bool) -> None:
    notes = chart_notes(**values)
    assert "helm test" in notes
    assert ("not fault tolerant" in notes.lower()) == is_warned


def test_values_replace_what_the_chart_would_do() -> None:
    manifests = chart_manifests(
        nodes=4,
        allowInsecure=True,
        external=EXTERNAL | {"protocol": "SSL"},
        monitoringFrom=[],
        settings={"ssl.keystore.location": "/ours.pem", "listener.security.protocol.map": "KAFKA:SSL"},
    )
    lines = config_map(manifests, "events-settings")["events-0"].splitlines()
    assert [line for line in lines if "protocol.map" in line or "external.ssl" in line] == [
        "listener.security.protocol.map=KAFKA:SSL,EXTERNAL:SSL"
    ]
    assert "9404" not in str(the_one(manifests, "NetworkPolicy"))


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("ssl.keystore.password", "{}"),
        ("listener.name.external.ssl.keystore.key", "{}"),
        ("listener.name.kafka.plain.sasl.jaas.config", 'PlainLoginModule required user_ann="{}";'),
        ("sasl.jaas.config", "ScramLoginModule required username=a password = '{}';"),
    ],
)
def test_the_chart_writes_no_secret_into_a_config_map(name: str, value: str) -> None:
    with pytest.raises(ValueError, match="extraSecretName") as refused:
        chart_manifests(settings={name: value.format("marker")})
    assert "marker" not in str(refused.value)
    provided = value.format("${secret:/etc/kafka/secrets:name}")
    manifests = chart_manifests(settings={name: provided, "num.partitions": 3})
    assert f"{name}={provided}" in config_map(manifests, "events-settings")["events-0"].splitlines()


@pytest.mark.parametrize("url", ["s3://id:mar/ker@bucket", "az://container?sig=marker"])
def test_the_chart_refuses_a_bucket_url_with_a_key(url: str) -> None:
    with pytest.raises(ValueError, match="extraSecretName"):
        chart_manifests(settings={"remote.log.storage.url": url})


def test_the_users_secret_is_mounted_for_renewal_and_hidden_from_the_node() -> None:
    manifests = chart_manifests(certificates={"secretName": "ours"})
    node, sidecar = pod_of(manifests)["containers"]
    (secret,) = (volume["name"] for volume in pod_of(manifests)["volumes"] if "secret" in volume)
    assert not {secret, "account"} & {mount["name"] for mount in node["volumeMounts"]}
    (mount,) = (mount for mount in sidecar["volumeMounts"] if mount["name"] == secret)
    assert not {"subPath", "subPathExpr"} & mount.keys()
    assert mount["mountPath"] in sidecar["args"]
    assert [rule["resources"] for rule in the_one(manifests, "Role")["rules"]] == [["configmaps"]]


@both
def test_the_wait_before_a_stop_leaves_time_for_the_hand_over(make: Callable[[], list[Manifest]]) -> None:
    pod = pod_of(make())
    wait_s = int(pod["containers"][0]["lifecycle"]["preStop"]["exec"]["command"][-1])
    assert pod["terminationGracePeriodSeconds"] - wait_s >= 90


@both
def test_an_image_that_was_loaded_into_the_machine_is_used(make: Callable[[], list[Manifest]]) -> None:
    pod = pod_of(make())
    assert {container["imagePullPolicy"] for container in pod["initContainers"] + pod["containers"]} == {"IfNotPresent"}


def test_annotations_reach_the_external_services_and_restart_no_node() -> None:
    annotations = {"example.org/private": "true"}
    manifests = chart_manifests(nodes=4, allowInsecure=True, external=EXTERNAL | {"annotations": annotations})
    services = [manifest["metadata"] for manifest in manifests if manifest["metadata"]["name"].endswith("-external")]
    assert [service["annotations"] for service in services] == [annotations] * 4
    assert the_one(manifests, "StatefulSet") == the_one(four_pods_of_the_chart(), "StatefulSet")


def test_a_confirmation_to_shrink_does_not_outlast_the_next_change() -> None:
    assert chart_manifests(nodes=3, shrinkTo=3)
    with pytest.raises(ValueError, match="shrinkTo=0"):
        chart_manifests(nodes=5, shrinkTo=3)


def test_settings_reach_the_node_as_they_are_written_in_yaml() -> None:
    certificate = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----"
    settings = {
        "log.cleanup.policy": ["compact", "delete"],
        "super.users": ["User:CN=a,O=b", "User:c"],
        "ssl.truststore.certificates": certificate + "\n",
        "sasl.enabled.mechanisms": "PLAIN,\\\n  SCRAM-SHA-512\n",
        "log.retention.bytes": 10737418240,
        "log.retention.ms": "9223372036854775807",
        "log.cleaner.min.cleanable.ratio": 0.25,
        "delete.topic.enable": False,
        "num.partitions": None,
    }
    read = parse_properties(config_map(chart_manifests(settings=settings), "events-settings")["events-0"])
    assert {name: read.get(name) for name in settings} == {
        "log.cleanup.policy": "compact,delete",
        "super.users": "User:CN=a,O=b;User:c",
        "ssl.truststore.certificates": certificate,
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
        "log.retention.bytes": "10737418240",
        "log.retention.ms": "9223372036854775807",
        "log.cleaner.min.cleanable.ratio": "0.25",
        "delete.topic.enable": "false",
        "num.partitions": None,
    }


@pytest.mark.parametrize(
    ("name", "value"),
    [("log.retention.ms", 2**63 - 1), ("authorizer", {"class": {"name": "StandardAuthorizer"}}), ("num.workers", 2)],
    ids=["a number that Helm rounds", "dots that --set has split", "workers with closed ports"],
)
def test_the_chart_refuses_a_setting_that_would_not_work(name: str, value: object) -> None:
    with pytest.raises(ValueError, match=f"settings: {name}"):
        chart_manifests(settings={name: value})


def test_the_platform_can_choose_the_user_and_group_of_all_pods() -> None:
    manifests = chart_manifests(registry={"enabled": True}, podSecurityContext={"fsGroup": None})
    registry = the_one(manifests, "Deployment")["spec"]["template"]["spec"]
    for pod in (pod_of(manifests), registry, the_one(manifests, "Pod")["spec"]):
        assert not {"fsGroup", "runAsUser"} & pod["securityContext"].keys()
        assert pod["securityContext"]["runAsNonRoot"]


@both
def test_the_volume_template_has_the_fields_that_argo_cd_compares(make: Callable[[], list[Manifest]]) -> None:
    (claim,) = the_one(make(), "StatefulSet")["spec"]["volumeClaimTemplates"]
    assert (claim["apiVersion"], claim["kind"]) == ("v1", "PersistentVolumeClaim")


@pytest.mark.parametrize("more", [{}, {"allowInsecure": True}])
@pytest.mark.parametrize("is_open", [False, "false", None])
def test_the_chart_needs_a_secret_or_the_wish_for_an_open_cluster(is_open, more):
    with pytest.raises(ValueError, match=r"security\.adminSecretName.*security\.open=true"):
        chart_manifests(security={"open": is_open}, **more)


def test_the_secret_secures_a_cluster_that_was_open():
    assert "DELETE EVERYTHING" not in chart_notes(security=SECURITY | {"open": True})


@pytest.mark.parametrize(
    ("values", "secret"),
    [
        ({"security": SECURITY}, "events-metrics"),
        ({"settings": {"authorizer.class.name": STANDARD_AUTHORIZER}}, "events-metrics"),
        ({"extraEnv": [{"name": "KAFKA_AUTHORIZER_CLASS_NAME", "value": STANDARD_AUTHORIZER}]}, "events-metrics"),
        ({"security": SECURITY, "metricsSecretName": "our-token"}, "our-token"),
    ],
)
def test_with_acls_the_nodes_and_prometheus_get_the_same_token(values, secret, start):
    manifests = chart_manifests(serviceMonitor=True, **values)
    (endpoint,) = the_one(manifests, "ServiceMonitor")["spec"]["endpoints"]
    assert endpoint["authorization"] == {"credentials": {"name": secret, "key": "token"}}

    pod = pod_of(manifests)
    (volume,) = (volume["name"] for volume in pod["volumes"] if volume.get("secret", {}).get("secretName") == secret)
    (mount,) = (mount for mount in pod["containers"][0]["volumeMounts"] if mount["name"] == volume)
    assert start(manifests, "events-0").monitoring.token_file == f"{mount['mountPath']}/token"

    tokens = {made["metadata"]["name"]: made["data"]["token"] for made in manifests if made["kind"] == "Secret"}
    assert list(tokens) == ([] if "metricsSecretName" in values else [secret])
    assert all(len(base64.b64decode(token)) == 32 for token in tokens.values())


def test_the_metrics_of_an_open_cluster_need_no_token():
    assert "metrics" not in str(chart_manifests(serviceMonitor=True, allowInsecure=True))


def test_the_service_monitors_get_the_labels_by_which_prometheus_selects_them():
    values = {"serviceMonitor": True, "registry": {"enabled": True}}
    added = {"release": "prometheus", "scraped": True, "app.kubernetes.io/name": "mine"}
    plain, labeled = chart_manifests(**values), chart_manifests(**values, serviceMonitorLabels=added)
    monitors = [manifest for manifest in plain if manifest["kind"] == "ServiceMonitor"]
    assert len(monitors) == 2
    for monitor in monitors:
        monitor["metadata"]["labels"] |= added | {"scraped": "true"}
    assert labeled == plain


def test_the_pods_can_get_a_workload_identity():
    annotations = {"eks.amazonaws.com/role-arn": "arn:aws:iam::1:role/klamm"}
    manifests = chart_manifests(
        podLabels={"azure.workload.identity/use": True},
        serviceAccount={"annotations": annotations},
        registry={"enabled": True},
    )
    assert the_one(manifests, "ServiceAccount")["metadata"]["annotations"] == annotations
    for kind in ("StatefulSet", "Deployment"):
        spec = the_one(manifests, kind)["spec"]
        assert spec["template"]["metadata"]["labels"]["azure.workload.identity/use"] == "true"
        assert "azure.workload.identity/use" not in spec["selector"]["matchLabels"]
    with pytest.raises(ValueError, match="podLabels: take out"):
        chart_manifests(podLabels={"app.kubernetes.io/name": "ours"})


def test_text_that_looks_like_yaml_stays_text():
    manifests = chart_manifests(
        image={"tag": "1.10"},
        extraSecretName="007",
        storage={"className": "no"},
        podAnnotations={"note": 'a: "b" # c\nd'},
    )
    spec = the_one(manifests, "StatefulSet")["spec"]
    assert pod_of(manifests)["containers"][0]["image"] == "klamm:1.10"
    assert [volume["secret"]["secretName"] for volume in pod_of(manifests)["volumes"] if "secret" in volume] == ["007"]
    assert spec["volumeClaimTemplates"][0]["spec"]["storageClassName"] == "no"
    assert spec["template"]["metadata"]["annotations"]["note"] == 'a: "b" # c\nd'


@pytest.mark.parametrize("values", [{"image": {"tag": 1.10}}, {"podLabels": {"version": 1.10}}])
def test_a_number_that_has_lost_its_digits_is_refused(values):
    with pytest.raises(ValueError, match="put it in quotes"):
        chart_manifests(**values)
