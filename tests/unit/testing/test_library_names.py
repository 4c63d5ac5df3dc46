"""The installed versions of pytest and testcontainers have the private names that the kit uses."""

import pytest
from klamm.testing.explorer import pytest_names


class TestPytest:
    def test_it_has_the_names_that_run_a_method_again(self, request: pytest.FixtureRequest) -> None:
        pytest_names.check(request.node)
        assert vars(request.node)["_instance"] is self

    def test_its_traceback_takes_a_section_and_a_summary(self, request: pytest.FixtureRequest) -> None:
        call: pytest.CallInfo[None] = pytest.CallInfo.from_call(lambda: pytest.fail("lost"), "call")
        report = pytest.TestReport.from_item_and_call(request.node, call)
        pytest_names.add_to_traceback(report, "title", "the cause", "in short")
        assert report.longreprtext.endswith("the cause")
        assert report.longrepr.reprcrash.message == "in short"  # type: ignore[union-attr]


def test_testcontainers_has_the_names_that_the_stand_in_uses() -> None:
    from klamm.testing.container_stand_in import replace_containers
    from testcontainers.core.container import DockerContainer
    from testcontainers.core.network import Network

    with replace_containers({}):  # it raises an error if a name that it replaces is gone
        container = DockerContainer("kafka", hostname="host").with_name("name").with_network_aliases("alias")
        network = Network()
    assert container._name == "name"
    assert container._kwargs["hostname"] == "host"
    assert container._network_aliases == ["alias"]
    assert container._docker is container.get_docker_client()
    assert container._container is None
    assert callable(container._configure)
    assert network._network is None
