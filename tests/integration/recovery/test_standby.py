"""A standby follows its primary, takes over, and hands back (docs/operations/standby.md)."""

import json
import subprocess
import sys
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from urllib.request import Request, urlopen

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from harness.klamm_command import run_klamm
from harness.migration import KafkaSide, migrate
from harness.record_batches import record_batch
from harness.samples import run_shell, sample
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin, ClientQuota, ConfigResource, NewTopic, OffsetAndMetadata, Producer, TopicPartition
from klamm.client.queue_settings import ATTEMPTS, DEAD_LETTER_TOPIC
from klamm.cluster.topic_config import DEAD_LETTER_ENABLE
from klamm.deploy.local import LocalCluster
from klamm.kafka_client.client_settings import ClientSettings
from klamm.migration.overview import plan
from klamm.migration.source import Source
from klamm.migration.survey import Migration, Selection
from klamm.migration.target import Target, now_ms
from klamm.proto.access_control import (
    AccessControlEntry,
    AccessControlFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from klamm.proto.copy_notes import NOTES, Note
from klamm.proto.delays import PAUSED, resume_command
from klamm.proto.errors import KafkaConfigurationError
from klamm.proto.restores import RESTORES
from klamm.schemas.export import Export
from klamm.schemas.importing import import_registry
from klamm.schemas.registry_client import RegistryClient, RegistrySettings

OPEN = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}
ORDERS = TopicPartition("orders", 0)
MAY_WRITE = AccessControlEntry(
    ResourceType.TOPIC, PatternType.LITERAL, "orders", "User:shop", "*", Operation.WRITE, Permission.ALLOW
)


class Site:
    """A cluster with its clients."""

    def __init__(self, cluster: LocalCluster, admin: Admin) -> None:
        self.cluster = cluster
        self.admin = admin
        self.kafka = KafkaSide(cluster.kafka_bootstrap_servers)
        self.variables = {"KLAMM_BOOTSTRAP_SERVERS": cluster.bootstrap_servers}

    def migrate(self, command: str, source: Site | None = None, exit_code: int = 0) -> str:
        servers = None if source is None else source.kafka.servers
        done = migrate(*command.split(), source=servers, target=self.cluster.bootstrap_servers, exit_code=exit_code)
        return done.stdout + done.stderr

    def configure(self, number: int) -> None:
        """Gives an offset, a quota and a setting this value."""
        self.admin.alter_consumer_group_offsets("billing", {ORDERS: number})
        self.admin.alter_client_quotas([ClientQuota({"client-id": "reports"}, {"consumer_byte_rate": number})])
        self.admin.alter_configs([ConfigResource("GROUP", "mails", {ATTEMPTS: str(number)})])

    def configured(self) -> set[float | None]:
        """Returns the values that `configure` sets."""
        [quota] = self.admin.describe_client_quotas()
        [[attempts]] = self.admin.describe_configs([ConfigResource("GROUP", "mails", {ATTEMPTS: None})]).values()
        offset = self.admin.list_consumer_group_offsets("billing")[ORDERS].offset
        return {offset, quota.limits["consumer_byte_rate"], int(attempts.value)}

    def bill(self, invoice: bytes, *, commits: bool = True) -> None:
        producer = self.kafka.producer(transactional_id="billing")
        producer.init_transactions(WAIT_S)
        producer.begin_transaction()
        self.kafka.write("invoices", [(None, invoice)], producer)
        if commits:
            producer.commit_transaction(WAIT_S)

    def values(self, topic: str) -> list[bytes]:
        return [record[3] for record in self.kafka.read(topic)]

    def schedule(self, delays_s: Iterable[float]) -> None:
        """Sends delayed invoices, whose values count up from 0."""
        self.admin.ensure_delays("invoices")
        with Producer(bootstrap_servers=self.cluster.bootstrap_servers) as producer:
            for number, delay_s in enumerate(delays_s):
                producer.send("invoices", b"%d" % number, delay=delay_s)

    def is_paused(self) -> bool:
        [[paused]] = self.admin.describe_configs([ConfigResource("TOPIC", "invoices", {PAUSED: None})]).values()
        return paused.value == "true"

    def is_healthy(self) -> bool:
        return run_klamm("status", environment=self.variables, is_known=True).returncode == 0


@contextmanager
def new_site(*, bucket: bool = False) -> Iterator[Site]:
    with (
        LocalCluster(1, 1, combined=True, spare=False, bucket=bucket, settings=OPEN) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        yield Site(cluster, admin)


@pytest.fixture
def primary() -> Iterator[Site]:
    with new_site() as site:
        site.admin.create_topics([NewTopic("orders", 1), NewTopic("invoices", 1)])
        site.kafka.write("orders", [(None, b"order")] * 10)
        site.admin.create_acls([MAY_WRITE])
        site.configure(5)
        yield site


@pytest.fixture
def standby() -> Iterator[Site]:
    with new_site() as site:
        yield site


@pytest.mark.job("main-paths")
def test_it_follows_all_that_nobody_has_changed_on_it(primary: Site, standby: Site) -> None:
    primary.admin.alter_consumer_group_offsets("old", {ORDERS: 1})
    primary.admin.alter_share_group_offsets("old-queue", {ORDERS: 1})
    standby.migrate("copy --once", primary)
    primary.configure(3)
    primary.admin.delete_consumer_groups(["old", "old-queue"])
    primary.admin.delete_acls([AccessControlFilter.exactly(MAY_WRITE)])
    standby.migrate("copy --once", primary)
    assert standby.configured() == {3}
    assert not standby.admin.describe_acls()
    assert not [group for group in standby.admin.list_consumer_groups() if group.group_id.startswith("old")]

    standby.configure(7)
    output = standby.migrate("copy --once", primary)
    assert standby.configured() == {7}
    assert all(name in output for name in ("billing", "reports", "mails"))


def test_it_is_not_healthy_without_a_copier(primary: Site, standby: Site) -> None:
    standby.migrate("copy --once", primary)
    wait_for(lambda: not standby.is_healthy())
    request = Request(standby.cluster.metrics_urls[0], headers=standby.cluster.metrics_headers)
    with urlopen(request, timeout=WAIT_S) as page:
        assert b'klamm_copy_lag_seconds{topic="orders"}' in page.read()
    standby.migrate("promote --force *")
    assert standby.is_healthy()


@pytest.mark.rules("51")
def test_a_forced_promotion_notes_its_ends_once_and_raises_the_epochs(primary: Site, standby: Site) -> None:
    standby.migrate("copy --once", primary)
    assert "orders: 0=10" in standby.migrate("promote --force orders")
    standby.kafka.write("orders", [(None, b"new")])
    assert "orders: 0=10" in standby.migrate("promote --force *")
    (topic,) = standby.admin.describe_topics(["orders"])
    assert [restore.ends for restore in topic.restores] == [(10,)]
    assert topic.partitions[0].leader_epoch > 1_000_000


def test_the_status_fails_beyond_the_allowed_lag(primary: Site, standby: Site) -> None:
    standby.migrate("copy --once", primary)
    earlier_ms = now_ms() - 120_000
    note = Note(began_ms=1, caught_up_ms=earlier_ms, cut_ms=earlier_ms, copier_ms=now_ms())
    standby.admin.alter_consumer_group_offsets(NOTES, {ORDERS: OffsetAndMetadata(10, note.encode())})
    for source in (None, primary):
        assert "behind" in standby.migrate("status --topic=orders", source, exit_code=1)
        standby.migrate("status --topic=orders --max-lag=600", source)


def test_the_plan_fails_if_the_copies_do_not_fit(primary: Site, standby: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    with (
        closing(Source(ClientSettings.at(primary.kafka.servers, {}))) as source,
        closing(Target(standby.cluster.bootstrap_servers)) as target,
    ):
        migration = Migration(source, target, Selection())
        assert not plan(migration).problems
        monkeypatch.setattr(source, "sizes", lambda: {ORDERS: 2**60})
        [problem] = plan(migration).problems
        assert "--tier" in problem


def test_the_plan_names_the_retention_that_copies_inherit(primary: Site, standby: Site) -> None:
    primary.admin.alter_configs([ConfigResource("TOPIC", "invoices", {"retention.ms": "-1"})])
    primary.admin.alter_configs([ConfigResource("BROKER", "", {"log.retention.ms": "7776000000"})])

    def warnings(topic: str) -> str:
        return " ".join(json.loads(standby.migrate(f"plan --topic={topic} --json", primary))["warnings"])

    wait_for(lambda: "retention.ms=7776000000" in warnings("orders"))
    assert "retention.ms" not in warnings("invoices")


def test_only_a_topics_own_setting_turns_off_the_syncs_of_its_copy(primary: Site, standby: Site) -> None:
    def flush_messages(site: Site) -> list[str]:
        described = site.admin.describe_configs([ConfigResource("TOPIC", name) for name in ("orders", "invoices")])
        return [entry.value for entries in described.values() for entry in entries if entry.name == "flush.messages"]

    primary.admin.alter_configs([ConfigResource("BROKER", "", {"log.flush.interval.messages": "10000"})])
    for own, at_source, in_copy in (("500", "500", "500"), (None, "10000", "1")):
        primary.admin.alter_configs([ConfigResource("TOPIC", "invoices", {"flush.messages": own})])
        wait_for(lambda: flush_messages(primary) == ["10000", at_source])  # noqa: B023
        standby.migrate("copy --once", primary)
        wait_for(lambda: flush_messages(standby) == ["1", in_copy])  # noqa: B023


def test_locking_programs_out_of_the_source_spares_promoted_topics(primary: Site, standby: Site) -> None:
    kept = {
        MAY_WRITE,
        replace(MAY_WRITE, name="*"),
        replace(MAY_WRITE, name="or", pattern_type=PatternType.PREFIXED),
        replace(MAY_WRITE, name="shop", resource_type=ResourceType.TRANSACTIONAL_ID),
    }
    primary.admin.create_acls([*kept, replace(MAY_WRITE, name="invoices")])
    primary.admin.alter_share_group_offsets("mails", {ORDERS: 1})
    standby.migrate("copy --once", primary)
    standby.migrate("promote --quiet-seconds=0 orders", primary)

    primary.admin.delete_acls([AccessControlFilter()])
    primary.admin.create_acls([replace(MAY_WRITE, permission=Permission.DENY)])
    primary.configure(2)
    standby.migrate("copy --once", primary)
    assert set(standby.admin.describe_acls()) == kept
    assert standby.configured() == {5}


def test_another_cluster_is_not_followed(primary: Site, standby: Site) -> None:
    standby.migrate("copy --once", primary)
    with new_site() as empty:
        assert "orders" in standby.migrate("copy --once", empty, exit_code=2)
        assert standby.admin.describe_acls() == [MAY_WRITE]
        with closing(Source(ClientSettings.at(f"{primary.kafka.servers},{empty.kafka.servers}", {}))) as source:
            primary.cluster.kill(1)
            with pytest.raises(KafkaConfigurationError):
                source.acls()


@pytest.mark.rules("50")
def test_groups_wait_for_a_stopped_topic_and_a_promotion_names_it(primary: Site, standby: Site) -> None:
    primary.kafka.create("drafts")
    standby.migrate("copy --once", primary)
    primary.admin.delete_topics(["drafts"])
    standby.admin.create_partitions({"invoices": 2}, force=True)
    primary.bill(b"new")
    primary.admin.alter_consumer_group_offsets("billing", {ORDERS: 6})
    standby.migrate("copy --once", primary, exit_code=1)
    assert standby.configured() == {5}
    warnings = " ".join(json.loads(standby.migrate("promote --force * --json"))["warnings"])
    assert "Check invoices" in warnings
    assert "Check drafts" in warnings


@pytest.mark.rules("50")
def test_a_recreated_topic_holds_back_only_the_groups_that_use_it(primary: Site, standby: Site) -> None:
    recreated = TopicPartition("dlq.orders", 0)
    primary.kafka.create(recreated.topic, settings={DEAD_LETTER_ENABLE: "true"})
    primary.kafka.write(recreated.topic, [(None, b"old")])
    primary.admin.alter_consumer_group_offsets("old-reader", {ORDERS: 1, recreated: 1})
    primary.admin.alter_consumer_group_offsets("new-reader", {ORDERS: 1})
    primary.admin.alter_share_group_offsets("packing", {ORDERS: 1})
    primary.admin.alter_configs([ConfigResource("GROUP", "packing", {DEAD_LETTER_TOPIC: recreated.topic})])
    standby.migrate("copy --once", primary)

    primary.admin.delete_topics([recreated.topic])
    primary.kafka.create(recreated.topic, settings={DEAD_LETTER_ENABLE: "true"})
    primary.admin.alter_consumer_group_offsets("new-reader", {recreated: 0})
    for group in ("billing", "old-reader", "new-reader"):
        primary.admin.alter_consumer_group_offsets(group, {ORDERS: 6})
    for queue in ("mails", "packing"):
        primary.admin.alter_share_group_offsets(queue, {ORDERS: 6})
    assert "new-reader, old-reader, packing" in standby.migrate("copy --once", primary, exit_code=1)
    assert standby.values(recreated.topic) == [b"old"]

    with closing(Target(standby.cluster.bootstrap_servers)) as target:
        positions = {group.name: offsets[ORDERS] for group, offsets in target.group_offsets().items()}
        assert positions == {"billing": 6, "mails": 6, "old-reader": 1, "new-reader": 1, "packing": 1}
        standby.migrate(f"copy --once --again {recreated.topic}", primary)
        assert {offsets[ORDERS] for offsets in target.group_offsets().values()} == {6}


@pytest.mark.rules("50")
def test_a_topic_with_a_colliding_name_holds_back_only_the_groups_that_use_it(primary: Site, standby: Site) -> None:
    primary.kafka.create("team.x")
    standby.migrate("copy --once", primary)

    primary.admin.delete_topics(["team.x"])
    primary.kafka.create("team_x")
    primary.admin.alter_consumer_group_offsets("team", {ORDERS: 6, TopicPartition("team_x", 0): 0})
    primary.admin.alter_consumer_group_offsets("billing", {ORDERS: 6})
    assert "collides with Klamm's topic team.x" in standby.migrate("copy --once", primary, exit_code=1)
    assert standby.admin.list_consumer_group_offsets("billing")[ORDERS].offset == 6
    assert not standby.admin.list_consumer_group_offsets("team")

    standby.admin.delete_topics(["team.x"])
    standby.migrate("copy --once", primary)
    assert standby.admin.list_consumer_group_offsets("team")[ORDERS].offset == 6


def test_the_problem_of_a_deleted_topic_is_only_its_own(primary: Site, standby: Site, tmp_path: Path) -> None:
    standby.migrate("copy --once", primary)
    primary.admin.delete_topics(["invoices"])
    standby.migrate("copy --once", primary, exit_code=1)
    advice = standby.migrate("status --topic invoices", exit_code=1).split("`")[1]
    run_shell(advice, tmp_path, standby.variables)
    assert standby.admin.describe_topics(["invoices"])[0].is_copy  # a promotion would freeze the permissions

    assert "invoices" not in standby.migrate("promote --force orders")


@pytest.mark.rules("50")
def test_delayed_jobs_on_both_sides_of_a_jump_arrive(primary: Site, standby: Site) -> None:
    primary.admin.ensure_delays("orders")
    standby.migrate("copy --once", primary)
    [inbox] = standby.admin.describe_topics(["orders.delayed"])
    name = TopicPartition(inbox.name, 0)
    end = 0
    for offset in (0, 5):
        batch = bytes(record_batch([b"job %d" % offset], base_offset=offset))
        end = standby.admin.append_copy(name, inbox.topic_id, end, batch, start_offset=offset, keep_records=True)
    standby.admin.append_copy(name, inbox.topic_id, end, start_offset=9, keep_records=True)
    standby.migrate("promote --force *")
    wait_for(lambda: standby.admin.count_scheduled(["orders"]) == 0)
    assert standby.values("orders")[10:] == [b"job 0", b"job 5"]


def test_a_planned_switch_delivers_each_scheduled_record_once(primary: Site, standby: Site) -> None:
    primary.schedule([3600])
    standby.migrate("copy --once", primary)
    primary.schedule(number / 10 for number in range(80))
    standby.migrate("promote * --quiet-seconds=2", primary)
    wait_for(lambda: len(set(standby.values("invoices"))) == 80)
    assert sorted(map(int, standby.values("invoices"))) == list(range(80))
    standby.migrate("status", primary)  # it fails if the source has delivered some, too


def test_a_refused_promotion_resumes_delayed_records(primary: Site, standby: Site) -> None:
    primary.schedule([3600])
    standby.migrate("copy --once", primary)
    standby.configure(7)
    assert "Paused" in standby.migrate("promote * --quiet-seconds=0", primary, exit_code=1)
    wait_for(lambda: not primary.is_paused())


def test_the_source_reports_the_pause_of_a_killed_promotion(primary: Site, standby: Site, tmp_path: Path) -> None:
    primary.schedule([3600])
    standby.migrate("copy --once", primary)
    command = [str(Path(sys.executable).with_name("klamm")), "migrate", "promote", "*", "--quiet-seconds=3600"]
    command += ["--from", primary.kafka.servers, "--bootstrap-servers", standby.cluster.bootstrap_servers]
    with subprocess.Popen(command) as promotion:
        try:
            wait_for(primary.is_paused)
        finally:
            promotion.kill()
    wait_for(lambda: not primary.is_healthy())
    status = run_klamm("status", environment=primary.variables, is_known=True)
    assert resume_command("invoices") in " ".join(status.stderr.split())
    run_shell(resume_command("invoices"), tmp_path, primary.variables)
    wait_for(primary.is_healthy)


def test_schemas_are_left_out_only_on_request(primary: Site, standby: Site) -> None:
    for site in (primary, standby):
        site.kafka.create("_schemas")
    for command in ("plan", "copy --once", "verify"):
        assert "--from-registry" in standby.migrate(command, primary, exit_code=1)
    standby.migrate("promote * --quiet-seconds=0 --exclude _schemas", primary)


def test_encryption_stops_the_plan_and_the_copy_warns_of_it(primary: Site, standby: Site) -> None:
    source_url = primary.cluster.add_registry()
    rule = {"name": "hide", "mode": "WRITEREAD", "type": "ENCRYPT"}
    version = {"subject": "orders-value", "version": 1, "id": 1, "deleted": False, "schema": '"string"'}
    export = Export([version | {"ruleSet": {"domainRules": [rule]}}])
    import_registry(RegistryClient(RegistrySettings(url=source_url)), export)
    registries = f"--from-registry {source_url} --registry-url {standby.cluster.add_registry()}"

    assert "--without-keys" in standby.migrate(f"plan {registries}", primary, exit_code=1)
    for command in ("plan --without-keys", "copy --once", "promote * --quiet-seconds=0"):
        assert "orders-value encrypt" in standby.migrate(f"{command} {registries}", primary)


def test_the_copier_continues_after_a_restore_of_either_side(tmp_path: Path) -> None:
    with new_site(bucket=True) as primary, new_site(bucket=True) as standby:
        for topic in ("orders", "invoices"):
            primary.kafka.create(topic)
        primary.bill(b"open", commits=False)
        standby.migrate("copy --once", primary)
        # A record that has reached the standby, but not the primary's bucket.
        [orders] = standby.admin.describe_topics(["orders"])
        standby.admin.append_copy(ORDERS, orders.topic_id, 0, bytes(record_batch([b"newest"])))
        assert run_klamm("backup", str(tmp_path), environment=primary.variables, is_known=True).returncode == 0
        for site in (primary, standby):
            site.cluster.stop()
            site.cluster.restore_from_bucket()
        primary.bill(b"new")
        primary.kafka.write("orders", [(None, b"of another history")])
        primary.admin.delete_records({ORDERS: 1})  # now only the note of the restore shows the difference

        # An incremental backup would skip the new records, too.
        backup = run_klamm("backup", str(tmp_path), environment=primary.variables, is_known=True)
        assert backup.returncode and "new directory" in backup.stderr

        output = standby.migrate("copy --once", primary, exit_code=1)
        assert "--again orders" in output
        assert "--again invoices" not in output
        assert standby.values("invoices") == [b"new"]

        standby.admin.alter_consumer_group_offsets("billing", {ORDERS: 0})
        standby.migrate("promote --force *")
        assert standby.admin.list_consumer_group_offsets("billing")[ORDERS].offset == 0
        assert standby.values("orders") == [b"newest"]


def test_a_copy_may_get_new_records_before_the_note_of_a_finished_restore(primary: Site, standby: Site) -> None:
    primary.kafka.write("invoices", [(None, b"new")])
    standby.migrate("copy --once", primary)
    primary.admin.alter_configs([ConfigResource("TOPIC", "invoices", {RESTORES: f"{now_ms()}:0"})])
    standby.migrate("copy --once", primary)
    [copy] = standby.admin.describe_topics(["invoices"])
    assert [restore.ends for restore in copy.restores] == [(0,)]


def test_the_way_back(primary: Site, standby: Site, tmp_path: Path) -> None:
    def register(site: Site, text: str) -> int:
        with SchemaRegistryClient({"url": site.cluster.add_registry()}) as registry:
            return registry.register_schema("orders-value", Schema(text))

    schemas = {register(primary, '"int"'): '"int"'}
    registry_name = primary.cluster.layout.registries[0].name
    primary.cluster.kill(registry_name)
    [(_, _, key, value, _)] = [record for record in primary.kafka.read("_schemas") if b"orders-value" in record[2]]
    lost_race = json.dumps(json.loads(key) | {"node": 1}).encode()
    primary.kafka.write("_schemas", [(lost_race, value)])
    primary.admin.ensure_delays("orders")
    with Producer(bootstrap_servers=primary.cluster.bootstrap_servers) as producer:
        producer.send("orders", b"later", delay=3600).get()
    primary.bill(b"before")
    primary.bill(b"aborted", commits=False)
    standby.migrate("copy --once", primary)
    primary.kafka.write("invoices", [(None, b"lost")])

    run_shell(sample("standby-promote"), tmp_path, standby.variables)
    standby.bill(b"during")
    standby.configure(8)
    standby.admin.delete_acls([AccessControlFilter.exactly(MAY_WRITE)])
    schemas[register(standby, '"long"')] = '"long"'

    (tmp_path / "standby.properties").write_text(f"bootstrap.servers={standby.kafka.servers}\n")
    run_shell(sample("standby-reverse"), tmp_path, primary.variables)
    run_shell(sample("standby-return", {"promote": "promote --quiet-seconds=0"}), tmp_path, primary.variables)
    primary.bill(b"after")
    wait_for(lambda: primary.values("invoices") == [b"before", b"during", b"after"])
    assert primary.kafka.read("invoices")[:2] == standby.kafka.read("invoices")
    assert primary.configured() == {8}
    assert not primary.admin.describe_acls()
    assert primary.admin.count_scheduled(["orders"]) == 1
    primary.cluster.restart(registry_name)
    with SchemaRegistryClient({"url": primary.cluster.registry_url}) as registry:
        assert [registry.get_schema(schema_id).schema_str for schema_id in schemas] == ['"int"', '"long"']


def test_the_way_back_deletes_nothing_if_its_backup_fails(primary: Site, tmp_path: Path) -> None:
    primary.kafka.create("_schemas")
    (tmp_path / "before-failover").mkdir()
    (tmp_path / "before-failover" / "notes.txt").touch()
    pasted = "set +e\n" + sample("standby-reverse")  # a terminal goes on after a failure
    run_shell(pasted, tmp_path, primary.variables, exit_code=2)
    assert "orders" in primary.admin.list_topics()


def test_a_deleted_topic_returns_from_the_standby(primary: Site, standby: Site, tmp_path: Path) -> None:
    standby.migrate("copy --once", primary)
    primary.admin.delete_topics(["orders"])
    standby.migrate("copy --once", primary, exit_code=1)
    run_shell(sample("backup"), tmp_path, standby.variables)
    run_shell(sample("disaster-backup"), tmp_path, primary.variables)
    primary.kafka.write("orders", [(None, b"new")])
    standby.migrate("copy --once --again orders", primary)
    assert standby.values("orders") == [b"order"] * 10 + [b"new"]
    assert primary.configured() == {5}
