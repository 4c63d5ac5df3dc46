"""What `klamm quotas` makes of its arguments. tests/integration/security/test_access.py runs it against a cluster."""

from contextlib import nullcontext
from typing import Any
from unittest.mock import Mock

import pytest
from klamm.cli import quotas
from klamm.cli.app import app
from klamm.cli.terminal import output
from klamm.client.admin.security import ClientQuota
from typer.testing import CliRunner


@pytest.fixture
def admin(monkeypatch: pytest.MonkeyPatch) -> Mock:
    admin = Mock()
    monkeypatch.setattr(quotas, "connected_admin", lambda _: nullcontext(admin))
    return admin


def klamm(command: str, typed: str = "") -> Any:
    return CliRunner().invoke(app, ["quotas", *command.split(), "--bootstrap-servers", "one:9192"], input=typed)


@pytest.mark.parametrize(
    ("key", "text", "limit", "shown"),
    [
        ("producer_byte_rate", "10MB", 10_000_000, "10 MB/s"),
        ("consumer_byte_rate", "512KiB/s", 524_288, "512 KiB/s"),
        ("consumer_byte_rate", "1234567", 1_234_567, "1234567 B/s"),
        ("request_percentage", "12.5", 12.5, "12.5"),
    ],
)
def test_limits_are_read_and_shown_exactly(admin: Mock, key: str, text: str, limit: float, shown: str) -> None:
    done = klamm(f"set --default user --client-id web {key}={text}")
    admin.alter_client_quotas.assert_called_once_with([ClientQuota({"user": None, "client-id": "web"}, {key: limit})])
    assert " ".join(done.stdout.split()).endswith(f"the default user with client id web {key} {shown}")


@pytest.mark.parametrize(
    ("command", "said"),
    [
        ("set producer_byte_rate=1MB", "name whom the quotas are for"),
        ("delete", "name whom the quotas are for"),
        ("delete --user ann --user bob", "either one --user or --default user"),
        ("delete --ip 10.0.0.1 --default ip", "either one --ip or --default ip"),
        ("set --user User:ann producer_byte_rate=1MB", "write --user ann"),
        ("set --user ann producer_byte_rate", "KEY=VALUE"),
        ("set --user ann producer_byte_rate=1MB producer_byte_rate=2MB", "each quota once"),
        ("set --user ann producer_byte_rate=fast", "such as 10MB"),
        ("set --user ann request_percentage=1MB", "must be a number"),
        *((f"set --user ann request_percentage={text}", "above 0") for text in ("", "0", "-1", "nan", "1e400")),
    ],
)
def test_wrong_usage_changes_nothing(admin: Mock, command: str, said: str) -> None:
    done = klamm(command)
    assert done.exit_code == 2 and said in " ".join(done.stderr.split())
    admin.alter_client_quotas.assert_not_called()


def test_deleting_asks_on_a_terminal_and_names_the_cluster(admin: Mock, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(output, "is_interactive", lambda: True)
    admin.describe_client_quotas.return_value = [ClientQuota({"user": "ann"}, {"request_percentage": 50.0})]
    refused = klamm("delete --user ann", "n\n")
    assert "Delete request_percentage of user ann on the cluster at one:9192?" in refused.stderr
    admin.alter_client_quotas.assert_not_called()
    assert klamm("delete --user ann --yes").stderr == ""
    admin.alter_client_quotas.assert_called_once_with([ClientQuota({"user": "ann"}, {"request_percentage": None})])
