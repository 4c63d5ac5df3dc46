"""A real broker notices by itself that gRPC holds too much of a user's unfinished requests."""

import httpx
from campaigns.memory import attacks
from klamm.client import Producer
from klamm.deploy.local import LocalCluster


def test_unfinished_calls_close_their_connection_and_show_in_the_metrics() -> None:
    with LocalCluster(1, 1, combined=True, secure=True, spare=False) as cluster:
        login = cluster.client_settings("klamm")
        target = attacks.Target(
            "", cluster.bootstrap_servers, "", "", "", login["ssl_cafile"], login["sasl_plain_password"]
        )
        try:
            attacks.unfinished_calls("/klamm.v1.Broker/Produce", 1, 6, 31 * attacks.MIB, target)
            closed = 'klamm_client_limit_actions_total{buffer="grpc_arriving",action="closed"} 1'
            cluster.wait_until(
                lambda: closed in httpx.get(cluster.metrics_urls[0], headers=cluster.metrics_headers).text
            )
        finally:
            attacks.close_all()
        with Producer(**cluster.client_settings("klamm", "admin")) as producer:
            assert producer.send("orders", bytes(500_000)).get().offset == 0
