"""`klamm configs` sets the defaults of a whole cluster, as docs/reference/configuration.md shows."""

import json

from harness.klamm_command import run_klamm
from harness.samples import sample
from klamm.deploy.local import LocalCluster


def test_cluster_wide_defaults(plain_cluster: LocalCluster, fresh_topic: str) -> None:
    def run(command: str, code: int = 0) -> str:
        done = run_klamm(*command.split(), environment={"KLAMM_BOOTSTRAP_SERVERS": plain_cluster.bootstrap_servers})
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def settings() -> dict[str, str]:
        found: dict[str, str] = json.loads(run("configs describe --json"))
        return found

    run(f"topics create {fresh_topic}")
    assert "No cluster-wide default has been changed" in run("configs describe")
    assert "log.retention.ms" in run("configs describe --all")
    shown, describe = (line.removeprefix("klamm ") for line in sample("configs-default").splitlines())
    run(shown)
    try:
        assert settings() == dict([shown.split()[-1].split("=")])
        assert "log.retention.ms" in run(describe)
        run("configs --alter --add-config min.insync.replicas=1")
        assert settings()["min.insync.replicas"] == "1"
        assert "did you mean" in run("configs alter log.retension.ms=1", code=1)
        assert "nothing to change" in run("configs alter", code=2)
    finally:
        run(f"configs alter {' '.join(f'--delete-config {name}' for name in settings())}")
    assert settings() == {}
