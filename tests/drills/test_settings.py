"""The nodes' files disagree, or their certificates end."""

import os
import signal
import time
from pathlib import Path

from drills.drill import Drill
from harness.waiting import wait_for
from klamm.transport.tls.authority import CertificateAuthority

DAY_S = 86_400


def test_one_file_has_a_shorter_retention() -> None:
    with Drill(brokers=2, settings={"log.retention.ms": -1}, testing=True) as drill:
        ledger = drill.kit.topic("ledger", replicas=2)
        ledger.seed(["paid"])
        drill.restart_with(2, {"log.retention.ms": 7 * DAY_S * 1000})
        drill.expect_problem(
            "retention_differs", "warning", status="broker-2", page="a node's file differs", is_healthy=True
        )

        if ledger.leader() != 2:
            ledger.move_leader(to=2)
        drill.kit.time.advance(days=30)
        assert len(ledger.records()) == 1


def test_one_file_turns_off_the_authorizer() -> None:
    with Drill(brokers=2, secure=True) as drill:
        drill.restart_with(2, {"authorizer.class.name": "none"})
        drill.expect_problem("security_weakened", "critical", status="broker-2", page="a broker lacks ACLs")


def test_a_certificate_ends_after_a_failed_renewal(tmp_path: Path) -> None:
    file = tmp_path / "kafka.pem"  # only for Kafka clients, so that the status can still connect

    def write_certificate(*, left_s: float) -> float:
        now_s = time.time()
        authority = CertificateAuthority.create("shop", now_s + left_s - 2 * DAY_S)
        file.write_bytes(authority.issue("node", hosts=["127.0.0.1"], days=2))
        return now_s + left_s

    write_certificate(left_s=DAY_S / 4)
    with Drill(secure=True) as drill:

        def reload() -> None:
            os.kill(drill.cluster.pid_of(1), signal.SIGHUP)

        drill.restart_with(1, {"listener.name.kafka.ssl.keystore.location": file})
        drill.expect_alert("KafkaCertificateExpires", "warning", status="kafka.pem expires", page="14", is_healthy=True)

        file.write_text("no certificate")
        reload()
        drill.expect_problem(
            "certificate_not_renewed",
            "warning",
            status="cannot be used",
            page="Fix the file before you restart",
            is_healthy=True,
        )

        end_s = write_certificate(left_s=20)
        reload()
        wait_for(lambda: time.time() > end_s)
        reload()
        drill.expect_problem("certificate_expired", "critical", status="kafka.pem expired", page="New connections fail")
