"""Profiles, and which cluster a command talks to."""

import json
import os
import stat
import subprocess
from pathlib import Path
from unittest.mock import MagicMock

import pytest
import typer
from harness.klamm_command import KLAMM, run_klamm
from harness.samples import sample
from klamm.cli.terminal import output
from klamm.client.config import DEFAULT_BOOTSTRAP_SERVERS
from klamm.client.security import FILE_VARIABLE, settings_in_file
from klamm.deploy.machine.errors import DeployError
from klamm.deploy.machine.node_process import ProcessState
from klamm.deploy.machine.standing_cluster import ClusterPlan, StandingCluster
from klamm.proto.errors import KafkaError
from klamm.testing import Kit

HERE = "127.0.0.1:19192"
PRODUCTION = "10.0.0.1:9192,10.0.0.2:9192"
VARIABLE = "KLAMM_BOOTSTRAP_SERVERS"

type Connection = tuple[str | None, dict[str, str]]


@pytest.fixture(autouse=True)
def connections(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[Connection]:
    """The servers and the login of each connection. Commands run in an empty folder, and end at their first one."""
    made: list[Connection] = []

    def connect(servers: str | None) -> None:
        made.append((servers, settings_in_file()))
        raise typer.Exit

    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KLAMM_PROFILE_FOLDER", str(tmp_path / "profiles"))
    monkeypatch.setattr(output, "_connect", connect)
    return made


@pytest.fixture
def local(monkeypatch: pytest.MonkeyPatch) -> None:
    """The folder has a cluster that seems to run."""
    cluster = StandingCluster.create(Path(".klamm"), ClusterPlan(1, 1, first_broker_port=19192))
    states = {spec.name: ProcessState.RUNNING for spec in cluster.layout.nodes}
    monkeypatch.setattr(StandingCluster, "states", lambda _: states)


def klamm(command: str, answer: str = "", **environment: str) -> tuple[int, str]:
    done = run_klamm(*command.split(), answer=answer, environment=environment, is_known=True)
    return done.returncode, done.stdout + done.stderr


def create_production() -> None:
    Path("ca.pem").touch()
    command = f"profile create production --bootstrap-servers {PRODUCTION} --ca-file ca.pem --user ann"
    assert klamm(command, "secret\n")[0] == 0


@pytest.mark.usefixtures("local")
@pytest.mark.parametrize("command", ["topics delete orders", "produce orders", "status"])
def test_a_variable_and_a_folder_that_name_different_clusters_are_refused(
    command: str, connections: list[Connection]
) -> None:
    code, said = klamm(command, **{VARIABLE: PRODUCTION})
    assert (code, connections) == (1, [])
    assert all(part in said for part in (PRODUCTION, HERE, "--profile local", f'--bootstrap-servers "${VARIABLE}"'))


@pytest.mark.usefixtures("local")
def test_the_command_line_decides(connections: list[Connection]) -> None:
    create_production()
    klamm("profile use production")
    Path("login").write_text("security.protocol=SSL", encoding="utf-8")
    others = {VARIABLE: "other:1", FILE_VARIABLE: "login"}
    klamm("topics list --profile local", **others)
    klamm("topics list", KLAMM_PROFILE="local", **{FILE_VARIABLE: "login"})
    klamm("topics --list --profile=production", **others)
    klamm("--profile production topics list", **others)
    klamm("topics list --bootstrap-servers there:1")
    assert [(servers, login.get("sasl_plain_username", login)) for servers, login in connections] == [
        (HERE, {}),
        (HERE, {}),
        (PRODUCTION, "ann"),
        (PRODUCTION, "ann"),
        ("there:1", {}),  # a password goes only to its own cluster
    ]


@pytest.mark.usefixtures("local")
def test_sources_that_name_the_same_cluster_are_no_conflict(connections: list[Connection]) -> None:
    klamm("topics list", **{VARIABLE: "localhost:19192"})
    assert connections == [("localhost:19192", {})]


def test_the_local_profile_never_stands_for_another_cluster(connections: list[Connection]) -> None:
    code, said = klamm("topics delete orders", KLAMM_PROFILE="local", **{VARIABLE: PRODUCTION})
    assert (code, connections) == (1, []) and "klamm up" in said


def test_the_current_profile_is_one_source_like_the_others(connections: list[Connection]) -> None:
    create_production()
    klamm("topics list")
    klamm("profile use production")
    klamm("topics list")
    klamm("topics list", **{VARIABLE: "10.0.0.2:9192"})
    assert "--profile production" in klamm("topics list", **{VARIABLE: "other:1"})[1]
    klamm("profile unset")
    klamm("topics list", **{VARIABLE: "other:1"})
    assert [servers for servers, _ in connections] == [DEFAULT_BOOTSTRAP_SERVERS, PRODUCTION, PRODUCTION, "other:1"]
    assert connections[1][1] == {
        "security_protocol": "SASL_SSL",
        "ssl_cafile": str(Path("ca.pem").absolute()),
        "sasl_plain_username": "ann",
        "sasl_plain_password": "secret",
    }


def test_a_profile_is_private_and_goes_with_its_deletion() -> None:
    create_production()
    klamm("profile use production")
    assert stat.S_IMODE(os.stat("profiles/production.properties").st_mode) == 0o600
    listed = json.loads(klamm("profile list --json")[1])
    assert listed == [{"name": "production", "bootstrap_servers": PRODUCTION, "is_current": True}]
    assert "production" in klamm("profile list")[1]
    assert klamm("profile delete production")[0] == 0
    assert not list(Path("profiles").iterdir())


def test_a_damaged_profile_does_not_hide_the_others() -> None:
    create_production()
    Path("profiles/broken.properties").write_bytes(b"\xff")
    code, said = klamm("profile list")
    assert code == 0 and PRODUCTION in said and "(damaged)" in said and "broken.properties is not text in UTF-8" in said


def test_a_damaged_choice_of_profile_is_reported_and_can_be_cleared() -> None:
    create_production()
    Path("profiles/current").write_bytes("production".encode("utf-16"))
    for command in ("profile list", "topics list"):
        code, said = klamm(command)
        assert code != 0 and "current is not text in UTF-8" in said
    assert klamm("profile unset")[0] == klamm("profile list")[0] == 0


@pytest.mark.parametrize("error", [KafkaError, DeployError])
@pytest.mark.parametrize(
    ("suggested", "shown"),
    [
        ("see `klamm status`.", "see `klamm status --profile production`."),
        ("run: klamm transactions abort shop", "run: klamm transactions abort --profile production shop"),
        ("See klamm set-aside list and more", "See klamm set-aside list --profile production and more"),
        ("`klamm up`, `klamm broker kill 1` or the klamm command", None),
        ("`klamm status --profile other`", None),
    ],
)
def test_suggested_commands_get_the_profile(
    error: type[Exception], suggested: str, shown: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    def connect(_: str | None) -> None:
        raise error(suggested)

    create_production()
    monkeypatch.setattr(output, "_connect", connect)
    assert klamm("topics list --profile production") == (1, f"klamm: {shown or suggested}\n")


def test_the_samples_of_the_page(connections: list[Connection], monkeypatch: pytest.MonkeyPatch) -> None:
    Path("ca.pem").touch()
    for line in sample("profiles", {"\\\n": ""}).splitlines():
        assert klamm(line.partition("#")[0].removeprefix("klamm "), "secret\n")[0] == 0
    assert [(servers, login["sasl_plain_username"]) for servers, login in connections] == [(PRODUCTION, "ann")]
    command, question = sample("profiles-question", {"?\n": "? "}).splitlines()
    monkeypatch.setattr(output, "_connect", lambda servers: (MagicMock(), servers))
    monkeypatch.setattr(output, "is_interactive", lambda: True)
    code, said = klamm(command.removeprefix("$ klamm "), "n\n")
    assert code == 1 and question in said


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("topics list --profile productoin", "production"),
        ("topics list --profile", "requires a name"),
        ("topics list --profile local", "klamm up"),
        ("status --folder other --profile production", "cannot be used with --profile"),
        ("status --folder other --bootstrap-servers a:1", "cannot be used with --profile"),
        ("up --profile production", "--profile"),
        ("profile use ../other", "not a valid profile name"),
        ("profile delete other", "does not exist"),
        ("profile create production --bootstrap-servers a:1", "exists"),
        ("profile create local --bootstrap-servers a:1", "choose another one"),
        ("profile create new --bootstrap-servers a:b", "bootstrap_servers"),
        ("profile create new --bootstrap-servers a:1 --mechanism PLAIN", "--user"),
        ("profile create new --bootstrap-servers a:1 --user ann --mechanism other", "SCRAM-SHA-512"),
        ("profile create new --bootstrap-servers a:1 --key-file ca.pem", "ssl_certfile"),
    ],
)
def test_a_mistake_is_explained_and_changes_nothing(command: str, message: str, connections: list[Connection]) -> None:
    create_production()
    code, said = klamm(command, "secret\n")
    assert code and message in said and not connections
    assert [path.name for path in Path("profiles").iterdir()] == ["production.properties"]


@pytest.mark.parametrize(
    ("options", "warns"),
    [
        (f"{HERE},{PRODUCTION} --mechanism plain", True),
        (f"{PRODUCTION} --mechanism PLAIN --tls", False),
        (f"{HERE},localhost:1,[::1]:2 --mechanism PLAIN", False),
        (PRODUCTION, False),
    ],
)
def test_a_password_that_would_cross_the_network_unencrypted_gets_a_warning(options: str, warns: bool) -> None:
    code, said = klamm(f"profile create other --user ann --bootstrap-servers {options}", "secret\n")
    assert (code, "can read your password" in said) == (0, warns)


@pytest.mark.parametrize(("login", "warns"), [("--user ann", True), ("", False)])
def test_the_user_learns_that_a_stored_password_is_not_encrypted(login: str, warns: bool) -> None:
    code, said = klamm(f"profile create other --bootstrap-servers {PRODUCTION} {login}", "secret\n")
    assert (code, "not encrypted" in said) == (0, warns)


@pytest.mark.usefixtures("local")
def test_the_folder_variable_hides_the_usual_folder_from_all_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise a suite under `klamm run` would delete the topics of the project's own cluster."""
    monkeypatch.setenv("KLAMM_FOLDER", "elsewhere")
    monkeypatch.setenv("KLAMM_PROFILE", "local")
    done = subprocess.run([KLAMM, "topics", "delete", "orders", "--yes"], capture_output=True, text=True, check=False)
    assert "no cluster in elsewhere" in done.stderr
    with pytest.raises(DeployError, match="no cluster in elsewhere"):
        Kit.attach()


@pytest.mark.parametrize(
    "lines",
    [
        "bootstrap.servers=10.0.0.3:9192",
        "bootstrap_servers=10.0.0.3:9192",
        "registry_url=http://a\nregistry.url=http://b",
        "sasl.username=ann\nsasl_plain_username=bob",
        "sasl.password=a-secret\nsasl.password.file=other",
    ],
)
def test_a_profile_with_a_key_twice_is_refused(tmp_path: Path, connections: list[Connection], lines: str) -> None:
    (tmp_path / "profiles").mkdir()
    (tmp_path / "profiles/twice.properties").write_text(f"bootstrap.servers={PRODUCTION}\n{lines}\n")
    code, text = klamm("topics list --profile twice")
    assert code != 0 and "keep only one" in text and "a-secret" not in text and not connections
    assert klamm("profile delete twice")[0] == 0
