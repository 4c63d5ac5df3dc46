"""Which failed attempts of a client get a warning."""

import pytest
from klamm.client import KafkaTimeoutError, ShareConsumer
from klamm.client.network.wait_log import CLUSTER, WaitLog

READ = "to read"


@pytest.mark.parametrize(
    ("failures", "warned_at_s"),
    [
        pytest.param({0: READ, 4: READ}, [], id="short"),
        pytest.param({0: READ, 5: READ, 50: READ, 100: READ}, [5], id="long"),
        pytest.param({0: READ, 100: READ}, [], id="unrelated"),
        pytest.param({0: READ, 1: CLUSTER, 9: READ, 10: CLUSTER, 20: READ}, [1], id="explained by the cluster"),
        pytest.param({0: CLUSTER, 100: CLUSTER}, [0, 100], id="given up in between"),
    ],
)
def test_a_wait_gets_at_most_one_warning(
    failures: dict[int, str], warned_at_s: list[int], caplog: pytest.LogCaptureFixture
) -> None:
    waits = WaitLog((second * 1000 for second in failures).__next__)
    for second, goal in failures.items():
        waits.failed(goal, second, at_once=goal == CLUSTER)
    assert caplog.messages == [f"Waiting {failures[second]}: {second}." for second in warned_at_s]


@pytest.mark.job("sdk")
def test_a_share_consumer_without_a_cluster_warns_once(caplog: pytest.LogCaptureFixture) -> None:
    with pytest.raises(KafkaTimeoutError):
        ShareConsumer("mails", group_id="mailers", bootstrap_servers="127.0.0.1:1", default_api_timeout_ms=2000)
    [warning] = caplog.messages
    assert "127.0.0.1:1" in warning
