"""A registry is not started without the libraries of all its formats."""

import pytest
from klamm.deploy.machine import registry_extra


@pytest.mark.parametrize("missing", ["starlette", "uvicorn", "fastavro", "grpc_tools", "jsonschema", None])
def test_each_package_is_needed(missing: str | None, monkeypatch: pytest.MonkeyPatch) -> None:
    """The extra `console` brings only the first three."""
    monkeypatch.setattr(registry_extra, "find_spec", lambda name: name != missing)
    assert registry_extra.has_registry_extra.__wrapped__() is (missing is None)
