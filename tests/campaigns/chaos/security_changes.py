"""What the operator of a secure cluster does under load: new certificates, and changes of rights, passwords and quotas.

Other faults go on. So a command is repeated until the cluster has carried it out, and a node is in no other hands while
it gets new certificates.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from random import Random
from typing import Any, Final

from campaigns.chaos.certificates import Certificates, clients_path, key_path, trust_path
from campaigns.chaos.client_program import KAFKA_PYTHON, KLAMM, LIBRARIES
from campaigns.chaos.connection import write_connection
from campaigns.chaos.fault_runner import CLAIM_SECONDS_MAX, Arena, Note, Passed
from campaigns.chaos.history.history import Revocation
from campaigns.chaos.login_observer import LoginObserver
from campaigns.chaos.nemesis import PlannedFault
from kafka import KafkaAdminClient  # type: ignore[import-untyped]
from kafka.errors import KafkaError as KafkaPythonError  # type: ignore[import-untyped]
from kafka.protocol.admin import AlterClientQuotasRequest  # type: ignore[import-untyped]
from klamm.client import Admin
from klamm.deploy.machine.cluster_users import access_control_entries
from klamm.deploy.machine.errors import WaitTimeoutError
from klamm.deploy.machine.layout import NodeSpec
from klamm.proto.access_control import AccessControlEntry, AccessControlFilter
from klamm.proto.errors import KafkaError

COMMAND_SECONDS_MAX: Final = 120.0
"""Other faults hold a command up."""
_CALL_MS: Final = 5_000
_FORBIDDEN_LIBRARIES: Final = (KLAMM, KAFKA_PYTHON)
"""Not librdkafka: when a batch is refused, it takes a new producer epoch, and sends under it all that it has no answer
for, of other partitions too, whether or not it was written (issue 4953 of confluentinc/librdkafka)."""
_QUOTAS: Final = (("producer_byte_rate", 20_000.0), ("consumer_byte_rate", 50_000.0), ("request_percentage", 2.0))
_LINES_OF_CLIENTS: Final = 2
"""A broker has certificates for two listeners, and tells of each that it has exchanged them."""

# --- certificates --------------------------------------------------------------------------------------------------


def exchange_certificates(arena: Arena, planned: PlannedFault, random: Random, note: Note) -> None:
    """Each node gets another key and certificate, as once a year."""
    with _hold(arena, "certificates"):
        certificates, layout = _certificates(arena), arena.cluster.layout
        note("all nodes, one after another", "")
        _exchange(arena, layout.nodes, lambda node: {key_path(layout, node): certificates.of_node(node)})


def exchange_authority(arena: Arena, planned: PlannedFault, random: Random, note: Note) -> None:
    """All nodes get certificates of another authority, in the steps of docs/security/index.md."""
    with _hold(arena, "certificates"):
        certificates, cluster = _certificates(arena), arena.cluster
        layout = cluster.layout
        note("all nodes, one after another, three times", "")
        both = certificates.prepare_authority()
        cluster.observer.close()  # it opens new connections, which go by what it trusts now
        _exchange(arena, layout.nodes, lambda node: {trust_path(layout, node): both})
        new = certificates.use_prepared_authority()
        cluster.observer.close()
        _exchange(arena, layout.nodes, lambda node: {key_path(layout, node): certificates.of_node(node)})
        _exchange(arena, layout.nodes, lambda node: {trust_path(layout, node): new})


def exchange_listener_certificates(arena: Arena, planned: PlannedFault, random: Random, note: Note) -> None:
    """Each broker shows clients another certificate, of the same authority."""
    with _hold(arena, "certificates for clients"):
        certificates, layout = _certificates(arena), arena.cluster.layout
        note("all brokers, one after another", "")
        _exchange(
            arena,
            layout.brokers,
            lambda node: {clients_path(layout, node): certificates.for_clients(node)},
            lines=_LINES_OF_CLIENTS,
        )


def _certificates(arena: Arena) -> Certificates:
    assert arena.cluster.certificates is not None  # these changes are planned for secure clusters alone
    return arena.cluster.certificates


def _exchange(
    arena: Arena, nodes: tuple[NodeSpec, ...], files: Callable[[NodeSpec], Mapping[Path, bytes]], *, lines: int = 1
) -> None:
    """No node is left out: an authority can be exchanged only if all nodes have taken the step before."""
    for node in nodes:
        held = False
        while not held:
            with arena.claim([node]) as held:
                if held:
                    arena.cluster.exchange(node, files(node), lines=lines)


# --- users ---------------------------------------------------------------------------------------------------------


def take_right(arena: Arena, planned: PlannedFault, random: Random, note: Note) -> None:
    """One user may not write to some topics for a while. The history says when, so that its writes can be judged."""
    user = random.choice(_FORBIDDEN_LIBRARIES)
    numbers = dict(enumerate(arena.fleet.settings.partitions))
    every = sorted({topic for topic, _ in numbers.values()})
    topics = random.sample(every, random.randint(1, len(every) - 1))  # with none left, a producer gets no id
    entries = frozenset(
        entry for topic in topics for entry in access_control_entries(user, ("write",), topic, None, None)
    )
    with _hold(arena, f"user {user}"):
        note(f"user {user}", ", ".join(topics))
        partitions = tuple(number for number, (topic, _) in numbers.items() if topic in topics)
        asked_ns = time.monotonic_ns()
        gone_ns = gone_until_ns = None
        try:
            _command(arena, lambda admin: admin.delete_acls(map(_exactly, entries)))
            if _everybody_knows(arena, lambda rules: not entries & rules):
                gone_ns = time.monotonic_ns()
            arena.pause(planned.duration_s)
        finally:
            gone_until_ns = time.monotonic_ns()
            _command(arena, lambda admin: admin.create_acls(entries))
        is_back = _everybody_knows(arena, lambda rules: entries <= rules)
        back_ns = time.monotonic_ns() if is_back else None
        arena.revocations.append(Revocation(user, partitions, asked_ns, gone_ns, gone_until_ns, back_ns))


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


def _everybody_knows(arena: Arena, is_known: Callable[[frozenset[AccessControlEntry]], bool]) -> bool:
    """Waits until each broker goes by the new rules, even if it is paused now. One that starts later does so at once.
    False if that takes too long.
    """
    cluster, observer = arena.cluster, arena.cluster.observer
    assert isinstance(observer, LoginObserver)
    knowing: set[int | None] = {None}  # processes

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


def change_password(arena: Arena, planned: PlannedFault, random: Random, note: Note) -> None:
    """The programs of one user log in with a new password; the old one is worth nothing any more."""
    user = random.choice(LIBRARIES)
    with _hold(arena, f"user {user}"):
        note(f"user {user}", "")
        password = secrets.token_urlsafe()
        _insist(arena, lambda: arena.cluster.users.add(user, password))
        write_connection(arena.fleet.settings.connections[user], arena.cluster.connection(user, user))


def set_quota(arena: Arena, planned: PlannedFault, random: Random, note: Note) -> None:
    """One user is slowed down for a while."""
    user, (key, value) = random.choice(LIBRARIES), random.choice(_QUOTAS)
    with _hold(arena, f"quotas of {user}"):
        note(f"user {user}", f"{key}={value:g}")
        try:
            _insist(arena, lambda: _alter_quota(arena, user, key, value))
            arena.pause(planned.duration_s)
        finally:
            _insist(arena, lambda: _alter_quota(arena, user, key, None))


def _alter_quota(arena: Arena, user: str, key: str, value: float | None) -> None:
    """With kafka-python's message: neither its client nor the SDK has a method for this."""
    admin = KafkaAdminClient(**arena.cluster.connection(KAFKA_PYTHON), request_timeout_ms=_CALL_MS)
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


@contextmanager
def _hold(arena: Arena, what: str) -> Iterator[None]:
    """One change at a time. :raises Passed: another one takes too long"""
    with arena.claim_thing(what, CLAIM_SECONDS_MAX) as held:
        if not held:
            raise Passed(f"others are at work on {what}")
        yield


def _command(arena: Arena, work: Callable[[Admin], object]) -> None:
    """As the super user. :raises WaitTimeoutError: the cluster does not carry it out"""

    def carry_out() -> None:
        with Admin(**arena.cluster.connection(KLAMM), request_timeout_ms=_CALL_MS) as admin:
            work(admin)

    _insist(arena, carry_out)


def _insist(arena: Arena, work: Callable[[], Any]) -> None:
    """Repeats the work until it succeeds. :raises WaitTimeoutError: it does not"""

    def is_done() -> bool:
        try:
            work()
        except (KafkaError, KafkaPythonError, WaitTimeoutError):
            return False
        return True

    arena.cluster.wait_until(is_done, timeout_s=COMMAND_SECONDS_MAX, what="a command of the operator")
