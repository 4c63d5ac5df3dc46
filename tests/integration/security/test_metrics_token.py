"""The metrics of a local cluster with ACLs need the token that the cluster has made."""

import httpx
from klamm.client import Admin, NewTopic
from klamm.deploy.local import LocalCluster


def test_only_the_token_shows_the_names_of_topics():
    with LocalCluster(1, 1, combined=False, secure=True, spare=False) as cluster:
        with Admin(**cluster.client_settings("klamm", "admin")) as admin:
            admin.create_topics([NewTopic("salaries", 1, 1)])
        for url in cluster.metrics_urls:
            assert httpx.get(url).status_code == 401
            assert httpx.get(url, headers=cluster.metrics_headers).status_code == 200
            assert httpx.get(url.replace("/metrics", "/healthz")).status_code == 200
        of_broker = cluster.metrics_urls[0]
        cluster.wait_until(lambda: "salaries" in httpx.get(of_broker, headers=cluster.metrics_headers).text)
