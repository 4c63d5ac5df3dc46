"""Routine work on a secure cluster under load: new certificates, and changes of ACLs, passwords and quotas.

The faults continue during this work. So each command is repeated until it succeeds, and no fault may hit a node while
it gets new certificates.
"""

import secrets
import time
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any, Final

from kafka import KafkaAdminClient  # type: ignore[import-untyped]
from kafka.errors import KafkaError as KafkaPythonError  # type: ignore[import-untyped]
from kafka.protocol.admin import AlterClientQuotasRequest  # type: ignore[import-untyped]
from klamm.client import Admin
from klamm.deploy.machine.cluster_users import access_control_entries
from klamm.deploy.machine.errors import WaitTimeoutError
from klamm.deploy.machine.layout import NodeSpec
from klamm.proto.access_control import AccessControlEntry, AccessControlFilter
from klamm.proto.errors import KafkaError

from campaigns.clients.connection import write_connection
from campaigns.clients.program import KAFKA_PYTHON, KLAMM, LIBRARIES
from campaigns.clients.workload import ClientWorkload
from campaigns.cluster.certificates import Certificates, clients_path, key_path, trust_path
from campaigns.cluster.login_observer import LoginObserver
from campaigns.faults.injector import CLAIM_SECONDS_MAX, Injection
from campaigns.faults.plan import FaultKind
from campaigns.history.history import Revocation

type Change = Injection[ClientWorkload]

COMMAND_SECONDS_MAX: Final = 120.0
"""Faults can delay a command for a long time."""
_CALL_MS: Final = 5_000
_FORBIDDEN_LIBRARIES: Final = (KLAMM, KAFKA_PYTHON)
"""The users whose permission to write is revoked. librdkafka is left out: after a refused batch it takes a new producer
epoch, and resends all unacknowledged batches, even those that were written (issue 4953 of confluentinc/librdkafka).
"""
_QUOTAS: Final = (("producer_byte_rate", 20_000.0), ("consumer_byte_rate", 50_000.0), ("request_percentage", 2.0))
_CLIENT_LISTENERS: Final = 2
"""A broker logs the exchange once for each of its two listeners for clients."""

# --- certificates --------------------------------------------------------------------------------------------------


def exchange_certificates(fault: Change) -> None:
    """Gives each node a new key and certificate, as a yearly renewal does."""
    with _hold(fault, "certificates"):
        certificates, layout = _certificates(fault), fault.cluster.layout
        fault.begin("all nodes, one after another")
        _exchange(fault, layout.nodes, lambda node: {key_path(layout, node): certificates.of_node(node)})


def exchange_authority(fault: Change) -> None:
    """All nodes get certificates of another authority, in the steps of docs/security/index.md."""
    with _hold(fault, "certificates"):
        certificates, cluster = _certificates(fault), fault.cluster
        layout = cluster.layout
        fault.begin("all nodes, one after another, three times")
        both = certificates.prepare_authority()
        cluster.observer.close()  # its new connections trust both authorities
        _exchange(fault, layout.nodes, lambda node: {trust_path(layout, node): both})
        new = certificates.use_prepared_authority()
        cluster.observer.close()
        _exchange(fault, layout.nodes, lambda node: {key_path(layout, node): certificates.of_node(node)})
        _exchange(fault, layout.nodes, lambda node: {trust_path(layout, node): new})


def exchange_listener_certificates(fault: Change) -> None:
    """Each broker shows clients another certificate, of the same authority."""
    with _hold(fault, "certificates for clients"):
        certificates, layout = _certificates(fault), fault.cluster.layout
        fault.begin("all brokers, one after another")
        _exchange(
            fault,
            layout.brokers,
            lambda node: {clients_path(layout, node): certificates.for_clients(node)},
            listeners=_CLIENT_LISTENERS,
        )


def _certificates(fault: Change) -> Certificates:
    assert fault.cluster.certificates is not None  # these changes are planned only for secure clusters
    return fault.cluster.certificates


def _exchange(
    fault: Change, nodes: tuple[NodeSpec, ...], files: Callable[[NodeSpec], Mapping[Path, bytes]], *, listeners: int = 1
) -> None:
    """Waits for every node, because each step of exchanging an authority needs all nodes to have taken the last one."""
    for node in nodes:
        held = False
        while not held:
            with fault.testbed.claim([node]) as held:
                if held:
                    fault.cluster.exchange(node, files(node), listeners=listeners)


# --- users ---------------------------------------------------------------------------------------------------------


def revoke_write(fault: Change) -> None:
    """Takes away a user's permission to write to some topics for a while, and records the times in the history."""
    user = fault.random.choice(_FORBIDDEN_LIBRARIES)
    numbers = dict(enumerate(fault.workload.programs.settings.partitions))
    every = sorted({topic for topic, _ in numbers.values()})
    topics = fault.random.sample(every, fault.random.randint(1, len(every) - 1))  # a producer needs one to get an id
    entries = frozenset(
        entry for topic in topics for entry in access_control_entries(user, ("write",), topic, None, None)
    )
    with _hold(fault, f"user {user}"):
        fault.begin(f"user {user}", ", ".join(topics))
        partitions = tuple(number for number, (topic, _) in numbers.items() if topic in topics)
        asked_ns = time.monotonic_ns()
        gone_ns = gone_until_ns = None
        try:
            _command(fault, lambda admin: admin.delete_acls(map(_exactly, entries)))
            if _all_brokers_know(fault, lambda rules: not entries & rules):
                gone_ns = time.monotonic_ns()
            fault.wait()
        finally:
            gone_until_ns = time.monotonic_ns()
            _command(fault, lambda admin: admin.create_acls(entries))
        is_back = _all_brokers_know(fault, lambda rules: entries <= rules)
        back_ns = time.monotonic_ns() if is_back else None
        fault.workload.history.append(Revocation(user, partitions, asked_ns, gone_ns, gone_until_ns, back_ns))


def _exactly(entry: AccessControlEntry) -> AccessControlFilter:
    return AccessControlFilter(
        entry.resource_type,
        entry.pattern_type,
        entry.name,
        entry.principal,
        entry.host,
        entry.operation,
        entry.permission,
    )


def _all_brokers_know(fault: Change, is_known: Callable[[frozenset[AccessControlEntry]], bool]) -> bool:
    """Waits until each running or paused broker applies the new ACLs. Returns False if that takes too long.

    A broker that starts later applies them from the start.
    """
    cluster, observer = fault.cluster, fault.cluster.observer
    assert isinstance(observer, LoginObserver)
    knowing: set[int | None] = {None}  # pids; None is a broker that is down

    def all_know() -> bool:
        for spec in cluster.layout.brokers:
            pid = cluster.processes.pid(spec)
            if pid not in knowing:
                rules = observer.access_rules(spec)
                if rules is None or not is_known(rules):
                    return False
                knowing.add(pid)
        return True

    try:
        return cluster.wait_until(all_know, timeout_s=CLAIM_SECONDS_MAX, what="all brokers to know the rules of access")
    except WaitTimeoutError:
        return False


def change_password(fault: Change) -> None:
    """Changes the password of one user, whose program must then log in with the new one."""
    user = fault.random.choice(LIBRARIES)
    with _hold(fault, f"user {user}"):
        fault.begin(f"user {user}")
        password = secrets.token_urlsafe()
        _repeat(fault, lambda: fault.cluster.users.add(user, password))
        write_connection(fault.workload.programs.settings.connections[user], fault.cluster.connection(user, user))


def set_quota(fault: Change) -> None:
    """One user is slowed down for a while."""
    user, (key, value) = fault.random.choice(LIBRARIES), fault.random.choice(_QUOTAS)
    with _hold(fault, f"quotas of {user}"):
        fault.begin(f"user {user}", f"{key}={value:g}")
        try:
            _repeat(fault, lambda: _alter_quota(fault, user, key, value))
            fault.wait()
        finally:
            _repeat(fault, lambda: _alter_quota(fault, user, key, None))


def _alter_quota(fault: Change, user: str, key: str, value: float | None) -> None:
    """Sends the request itself, because neither kafka-python nor the SDK has a method for it."""
    admin = KafkaAdminClient(**fault.cluster.connection(KAFKA_PYTHON), request_timeout_ms=_CALL_MS)
    try:
        change = ([("user", user)], [(key, value or 0.0, value is None)])
        response = admin._manager.run(
            admin._manager.send, AlterClientQuotasRequest(entries=[change], validate_only=False)
        )
        if any(entry.error_code for entry in response.entries):
            raise KafkaPythonError(str(response))
    finally:
        admin.close()


# --- commands ------------------------------------------------------------------------------------------------------


def _hold(fault: Change, resource: str) -> AbstractContextManager[None]:
    return fault.testbed.exclusive(resource, CLAIM_SECONDS_MAX)


def _command(fault: Change, work: Callable[[Admin], object]) -> None:
    """Runs an admin call as the super user. :raises WaitTimeoutError: it does not succeed"""

    def carry_out() -> None:
        with Admin(**fault.cluster.connection(KLAMM), request_timeout_ms=_CALL_MS) as admin:
            work(admin)

    _repeat(fault, carry_out)


def _repeat(fault: Change, work: Callable[[], Any]) -> None:
    """Repeats the work until it succeeds. :raises WaitTimeoutError: it does not"""

    def is_done() -> bool:
        try:
            work()
        except KafkaError, KafkaPythonError, WaitTimeoutError:
            return False
        return True

    fault.cluster.wait_until(is_done, timeout_s=COMMAND_SECONDS_MAX, what="a command of the operator")


SECURITY_CHANGES: Final = (
    FaultKind("exchange-node-certificates", exchange_certificates, is_security_change=True),
    FaultKind("exchange-authority", exchange_authority, is_security_change=True),
    FaultKind("exchange-listener-certificates", exchange_listener_certificates, is_security_change=True),
    FaultKind("revoke-write", revoke_write, (1.5, 4.0), is_security_change=True),
    FaultKind("change-password", change_password, is_security_change=True),
    FaultKind("set-quota", set_quota, (3.0, 8.0), is_security_change=True),
)
