"""What `klamm console` says when it starts."""

import pytest
from harness.klamm_command import run_klamm

pytestmark = pytest.mark.job("console")


@pytest.mark.parametrize(
    ("options", "warns"), [("", False), ("--host 0.0.0.0", True), ("--host 0.0.0.0 --proxy 10.0.0.9", False)]
)
def test_a_console_on_the_network_asks_for_a_tls_proxy(
    options: str, warns: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("klamm.cli.console.reachable_servers", lambda servers: servers)
    monkeypatch.setattr("uvicorn.Config.configure_logging", lambda _: None)
    monkeypatch.setattr("uvicorn.Server.run", lambda *_, **__: None)

    done = run_klamm("console", "--bootstrap-servers", "127.0.0.1:1", "--port", "0", *options.split(), is_known=True)

    assert (done.returncode, "--proxy" in done.stderr) == (0, warns)


def test_the_web_server_logs_without_colors_because_the_command_escapes_them(monkeypatch: pytest.MonkeyPatch) -> None:
    configs = []
    monkeypatch.setattr("klamm.cli.console.reachable_servers", lambda servers: servers)
    monkeypatch.setattr("uvicorn.Config.configure_logging", lambda config: configs.append(config))
    monkeypatch.setattr("uvicorn.Server.run", lambda *_, **__: None)

    run_klamm("console", "--bootstrap-servers", "127.0.0.1:1", "--port", "0", is_known=True)

    assert [config.use_colors for config in configs] == [False]
