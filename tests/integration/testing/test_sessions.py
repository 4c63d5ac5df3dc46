"""The fixtures and the configuration of the plugin, in test sessions of their own."""

import pytest

pytest_plugins = ["pytester"]

CONFIGURATION = """
[tool.pytest.ini_options]
klamm_env = ["BROKERS"]
klamm_topics = ["orders partitions=2 retention.ms=-1"]
klamm_settings = ["num.partitions=3"]
"""

CONFTEST = """
import os

import pytest
from klamm.client import Admin, NewTopic

BROKERS = os.environ["BROKERS"]
with Admin() as admin:
    admin.create_topics([NewTopic("made-at-import")])


@pytest.fixture
def brokers():
    return BROKERS
"""

TESTS = """
import os

import pytest
from klamm.client import Admin, Producer

producer = Producer()


def topics():
    with Admin() as admin:
        return {each.name: len(each.partitions) for each in admin.describe_topics() if not each.is_internal}


def use_it(klamm):
    for name in ("orders", "made-at-import", "made-by-use"):
        producer.send(name, b"x").get(timeout=30)
        assert [record.offset for record in klamm.topic(name).records()] == [0]


def test_it_fails_with_a_dead_broker(klamm, brokers):
    assert brokers == klamm.bootstrap_servers == os.environ["KAFKA_BOOTSTRAP_SERVERS"]
    use_it(klamm)
    klamm.cluster.kill(1)
    assert False


def test_without_the_fixture():
    producer.send("orders", b"left behind").get(timeout=30)


def test_the_next_one_notices_nothing(klamm):
    assert topics() == {"orders": 2, "made-at-import": 3}
    use_it(klamm)


class TestWithData:
    @pytest.fixture(scope="class")
    @classmethod
    def countries(cls, klamm_session):
        klamm_session.topic("countries").seed(["at"])

    @pytest.mark.parametrize("time", [1, 2])
    def test_it_stays_as_long_as_its_fixture(self, klamm, countries, time):
        assert len(klamm.topic("countries").records()) == 1


def test_beyond_healing(klamm):
    assert "countries" not in topics()
    klamm.cluster.close()


def test_a_new_cluster_has_the_same_address(klamm, brokers):
    assert brokers == klamm.bootstrap_servers
    assert "orders" in topics()


@pytest.mark.klamm(isolated=True)
def test_a_cluster_of_its_own(klamm_cluster, klamm, klamm_session, brokers):
    assert klamm_cluster is klamm.cluster
    assert os.environ["BROKERS"] == klamm.bootstrap_servers != brokers
    assert topics() == {"orders": 2}


def test_a_forgotten_action(klamm):
    klamm.on("Produce").lose_response


def test_a_wrong_call(klamm):
    klamm.cluster.kill(7)


@pytest.mark.klamm(broker=1)
def test_a_wrong_mark(klamm):
    pass
"""


def test_a_session_whose_program_connects_at_import(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KLAMM_BOOTSTRAP_SERVERS", "production.invalid:9192")
    monkeypatch.setenv("KLAMM_CLIENT_CONFIG", "/the/login/for/production")
    pytester.makepyprojecttoml(CONFIGURATION)
    pytester.makeconftest(CONFTEST)
    pytester.makepyfile(TESTS)
    result = pytester.runpytest_subprocess("--klamm-brokers=1", "-p", "no:randomly", "--tb=short")
    result.assert_outcomes(passed=7, failed=3, errors=1)
    result.stdout.fnmatch_lines(
        [
            "klamm: @pytest.mark.klamm takes brokers=*, but not broker=",
            'A fault has no action: klamm.on("Produce")',
            "*could not be healed, so the next test gets a new one*",
            "*gives this test another cluster than*klamm_session",
            "FAILED *test_it_fails_with_a_dead_broker*",
        ]
    )
    result.stdout.fnmatch_lines(["    klamm.cluster.kill(7)", "E *there is no node 'broker-7'*"], consecutive=True)
    assert result.errlines == []


def test_a_session_in_which_nobody_connects_starts_nothing(pytester: pytest.Pytester) -> None:
    pytester.makepyprojecttoml(CONFIGURATION)
    pytester.makepyfile(
        """
        import os
        import sys

        def test_it():
            assert os.environ["BROKERS"].startswith("127.0.0.1:")
            assert not {"grpc", "klamm.client", "klamm.deploy.local"} & set(sys.modules)
        """
    )
    pytester.runpytest_subprocess().assert_outcomes(passed=1)


def test_a_wrong_configuration_is_a_usage_error(pytester: pytest.Pytester) -> None:
    pytester.makeini("[pytest]\nklamm_topics = orders:3")
    with pytest.raises(pytest.UsageError, match="'orders:3' is not valid in klamm_topics"):
        pytester.parseconfig()
