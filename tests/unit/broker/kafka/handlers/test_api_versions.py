"""ApiVersions lists the APIs of the table, and the supported features."""

import pytest
from harness.kafka_handlers import Handlers, versions_of
from harness.metadata_cluster import cluster_of
from kio.schema.errors import ErrorCode
from klamm.broker.kafka.table import APIS


@pytest.mark.parametrize("version", versions_of("api_versions"))
def test_all_that_is_served_and_no_more(version: int) -> None:
    asked = Handlers(cluster_of(1))
    response = asked.ask("api_versions", version, client_software_name="librdkafka", client_software_version="2.16.1")
    assert response.error_code is ErrorCode.none
    assert [(api.api_key, api.min_version, api.max_version) for api in response.api_keys] == [
        (api.key, 0 if api.name == "produce" else api.min_version, api.max_version) for api in APIS.values()
    ]
    if version >= 3:
        supported = [
            (feature.name, feature.min_version, feature.max_version) for feature in response.supported_features
        ]
        assert supported == [
            *([("eligible.leader.replicas.version", 0, 1)] if version >= 4 else []),
            *([("group.version", 0, 1), ("kraft.version", 0, 1)] if version >= 4 else []),
            ("metadata.version", 24, 33),
            *([("share.version", 0, 2), ("streams.version", 0, 1)] if version >= 4 else []),
            *([("transaction.version", 0, 2)] if version >= 4 else []),
        ]
        finalized = [
            (each.name, each.min_version_level, each.max_version_level) for each in response.finalized_features
        ]
        assert finalized == [
            ("eligible.leader.replicas.version", 1, 1),
            ("group.version", 1, 1),
            ("kraft.version", 1, 1),
            ("metadata.version", 33, 33),
            ("share.version", 2, 2),
            ("streams.version", 1, 1),
            ("transaction.version", 2, 2),
        ]
        assert response.finalized_features_epoch == asked.image.end_offset


@pytest.mark.parametrize(
    "software", [("", "1"), ("a", ""), ("-a", "1"), ("a-", "1"), ("a b", "1"), ("a", "1\n"), ("a", "1."), ("a", "1/2")]
)
@pytest.mark.parametrize("version", [3, 4])
def test_the_clients_software_has_a_name_and_a_version(version: int, software: tuple[str, str]) -> None:
    response = Handlers(cluster_of(1)).ask(
        "api_versions", version, client_software_name=software[0], client_software_version=software[1]
    )
    assert response.error_code is ErrorCode.invalid_request
    assert response.api_keys == () and response.finalized_features_epoch == -1


def test_a_client_that_means_another_broker_must_bootstrap_again_kip_1242() -> None:
    asked = Handlers(cluster_of(1))
    own = asked.image.cluster_id
    for cluster_id, node_id, error in (
        (own, 1, ErrorCode.none),
        (None, -1, ErrorCode.none),
        (own, 2, ErrorCode.rebootstrap_required),
        ("another", 1, ErrorCode.rebootstrap_required),
        (own, -1, ErrorCode.invalid_request),
        (None, 1, ErrorCode.invalid_request),
    ):
        software = {"client_software_name": "a", "client_software_version": "1"}
        response = asked.ask("api_versions", 5, cluster_id=cluster_id, node_id=node_id, **software)
        assert (response.error_code, bool(response.api_keys)) == (error, not error), (cluster_id, node_id)
