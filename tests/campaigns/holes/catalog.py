"""For each security hole in README.md, the small changes to Klamm's code that open it again."""

from typing import Final, NamedTuple


class Hole(NamedTuple):
    """With `opened` in place of `closed` in this file of the package, the test with the mark `hole(name)` must fail."""

    name: str  # that of a security hole begins with its row in README.md
    file: str
    closed: str
    opened: str

    def belongs_to(self, row: str) -> bool:
        """Whether this is the name of the hole, or its row in README.md."""
        return self.name == row or self.name.startswith(f"{row}-")


def without_check(name: str, file: str, condition: str) -> Hole:
    """A hole in which an `if` never holds."""
    return Hole(name, file, f"if {condition}:", "if False:")


_SCRAM: Final = "broker/security/sasl/scram.py"
_SASL_CONFIG: Final = "broker/security/sasl/config.py"
_SASL_LOGIN: Final = "broker/kafka/sasl_login.py"
_CONNECTION_LIMITS: Final = "broker/kafka/connection_limits.py"
_PARTITIONS: Final = "broker/access/partitions.py"
_NODES: Final = "transport/node_identity.py"
_NODE_CONFIG: Final = "node/settings/node_config.py"
_TOOL_STATE: Final = "cluster/security/tool_state.py"
_SETTINGS_ACCESS: Final = "node/security/settings_access.py"
_DEAD_LETTERS: Final = "broker/shares/dead_letter_writer.py"
_STANDING: Final = "deploy/machine/standing_cluster.py"
_DESCRIBE_FOR_ALL: Final = (
    "broker/security/authorizer.py",
    "(client.is_local_operator and operation is Operation.DESCRIBE)",
    "operation is Operation.DESCRIBE",
)

OF_APACHE_KAFKA: Final = (
    without_check("CVE-2017-12610", "broker/security/sasl/plain.py", 'wanted not in ("", user)'),
    without_check("CVE-2018-1288", "broker/kafka/handlers/fetch.py", "request.replica_id >= 0"),
    without_check(
        "CVE-2018-17196",
        _PARTITIONS,
        "transaction is None and len(records) >= HEADER_SIZE and records[_FLAGS_POSITION] & TRANSACTIONAL_FLAG",
    ),
    Hole("CVE-2019-12399", "broker/settings/config_description.py", 'is_secret(config.name, value or "")', "False"),
    Hole(
        "CVE-2021-38153",
        _SCRAM,
        "hmac.compare_digest(hashlib.new(digest, client_key).digest(), credential.stored_key)",
        "hashlib.new(digest, client_key).digest() == credential.stored_key",
    ),
    Hole(
        "CVE-2022-34917",
        "broker/kafka/framing.py",
        "bytearray(min(size, max(_GROWTH * len(part), _FIRST_BYTES)))",
        "bytearray(size)",
    ),
    Hole(
        "CVE-2023-34455",
        "proto/records/compression.py",
        "member.decompress(data, piece_bytes)",
        "member.decompress(data)",
    ),
    Hole("CVE-2023-25194", "node/settings/jaas_keys.py", "module.name not in _MODULES", "False"),
    Hole("CVE-2025-27817", _SASL_CONFIG, r'r"https?://[^\s/@]+(/\S*)?"', '".*"'),
    Hole(
        "CVE-2024-27309",
        "cluster/image.py",
        "self.access_rules.pop(rule, None)",
        "self.access_rules = dict.fromkeys(set(list(self.access_rules)[:1]) - {rule})",
    ),
    Hole(
        "CVE-2024-31141",
        _NODE_CONFIG,
        "properties[name] = value",
        'properties[name] = __import__("os").path.expandvars(value.replace("${env:", "${"))',
    ),
    without_check("CVE-2024-56128", _SCRAM, 'not match["nonce"].endswith(nonce)'),
)

OF_KLAMM: Final = (
    Hole("1-client-as-follower", _NODES, '/Replicate": Rule(_BROKER, _broker_id)', '/Replicate": Rule(_ANYBODY)'),
    without_check(
        "1-made-up-epoch",
        "broker/replication/streams/service.py",
        "not await self._until_registered(broker_id, broker_epoch)",
    ),
    Hole(
        "2-outsider-at-controller",
        "deploy/owned_cluster.py",
        "TCP if arguments.over_tcp else local_network(folder)",
        "TCP",
    ),
    Hole("2-false-broker", _NODES, '/BrokerSession": Rule(_BROKER, _broker_id)', '/BrokerSession": Rule(_BROKER)'),
    Hole("3-false-voter", _NODES, "return sender_id", "return None"),
    Hole("4-large-request", _SASL_LOGIN, "set_limit(sasl.config.request_bytes_max", "set_limit(sasl.request_bytes_max"),
    without_check("4-memory-before-login", "broker/kafka/unauthenticated_limits.py", "self.memory.is_exceeded"),
    Hole(
        "5-unknown-partitions",
        "broker/replication/streams/leader_session.py",
        "ahead = len(self._ahead) + len(request.positions)",
        "ahead = len(request.positions)",
    ),
    without_check(
        "5-unlimited-calls",
        "broker/rpc/memory_guard.py",
        "connection.is_expelled or not calls.take(connection, connection.user, 1)",
    ),
    Hole("6-quoted-secret", _NODE_CONFIG, "key.is_sensitive or is_secret(key.name, text)", "False"),
    without_check("7-old-identity", "broker/security/login_state.py", "self._user not in (None, login.user)"),
    Hole(
        "7-produce-without-login",
        _SASL_LOGIN,
        "case LoginStep.SERVE:",
        "case LoginStep.SERVE | LoginStep.CLOSE | LoginStep.EXPIRED:",
    ),
    Hole("8-hidden-topic-kafka", *_DESCRIBE_FOR_ALL),
    Hole("8-hidden-topic-grpc", *_DESCRIBE_FOR_ALL),
    Hole("9-client-id", _PARTITIONS, " and self._client.may(Operation.CLUSTER_ACTION, ResourceType.CLUSTER)", ""),
    without_check("10-repeated-request-id", "controller/active_controller.py", "command.principal"),
    without_check("11-unchecked-command", "node/security/command_permissions.py", "not allowed(permission)"),
    Hole("12-foreign-session", "broker/kafka/handlers/shared/fetch_session.py", " and session.owner == owner", ""),
    Hole("12-stale-permission", _PARTITIONS, "generation != self._generation", "not self._generation"),
    Hole("13-file-mode", "node/process/file_system.py", "_FILE_MODE: Final = 0o600", "_FILE_MODE: Final = 0o644"),
    Hole("14-log-flood", "node/process/bounded_log.py", "if self._lines <= LINES_MAX:", "if True:"),
    without_check("14-folder-name", "broker/log/folder/manager.py", "not is_partition_folder(str(topic_partition))"),
    Hole(
        "15-kafka-entries",
        "broker/kafka/dispatch.py",
        "route.read(frame, position, context.entries_max)",
        "route.read(frame, position)",
    ),
    without_check("15-grpc-entries", "broker/rpc/entry_guard.py", "has_more_entries(data, kind, ELEMENTS_FOR_ANYBODY)"),
    Hole(
        "16-silent-connections",
        "node/monitoring/http_listener.py",
        "counts = Counter(other.host for other in (*self._connections, connection))",
        "return",
    ),
    without_check("17-metrics-in-browser", "node/monitoring/http_listener.py", "self._is_misdirected(head)"),
    without_check("18-foreign-token", "broker/security/sasl/config.py", "missing := config.rules.missing_settings"),
    Hole(
        "19-restored-permissions",
        "operations/archive/restore.py",
        "if with_permissions or (is_empty and is_elsewhere):",
        "if True:",
    ),
    without_check("20-manifest-name", "operations/archive/confinement.py", "not form.fullmatch(name)"),
    Hole("20-backup-link", "operations/archive/confinement.py", "path.lstat()", "path.stat()"),
    Hole("21-no-audit-trail", "controller/active_controller.py", "machine.on_records = self._audit", "pass"),
    Hole("22-cookie-path", "console/app.py", "visit.cookie, path=visit.root,", "visit.cookie,"),
    without_check("23-unlimited-guesses", "console/visitors.py", "not self._rate_limit.admit(attempt)"),
    Hole("23-live-views", "console/visitors.py", "visit.end()", "pass"),
    Hole("24-token-without-tls", "broker/listeners.py", "not security.sasl.allows_plain_without_tls", "False"),
    Hole("25-weak-listener", "deploy/image/environment.py", "{name}:{protocol}", "{name}:PLAINTEXT"),
    Hole("26-denied-network", "cluster/security/access_rules.py", "is_in_network(host, entry.host)", "False"),
    Hole(
        "27-open-nodes",
        "deploy/compose/three-nodes.yaml",
        "  KAFKA_LISTENER_NAME_NODES_SSL_KEYSTORE_LOCATION: /etc/kafka/node/node.pem\n"
        "  KAFKA_LISTENER_NAME_NODES_SSL_TRUSTSTORE_LOCATION: /etc/kafka/node/ca.pem\n",
        "",
    ),
    Hole("28-open-port", "deploy/kubernetes/cluster/network-policy.yaml", "- port: 9192", "- port: 9404"),
    Hole("29-printed-password", "deploy/image/__main__.py", "without_secrets(settings.text)", "settings.text"),
    Hole("30-quiet-audit-trail", "node/process/log_format.py", "level=logging.INFO", "level=level"),
    Hole("31-false-server", "transport/node_protection.py", "token.encode(), certificate,", 'token.encode(), b"",'),
    Hole("32-first-login", "base/login_rate_limit.py", " if failure.address == attempt.address]", "]"),
    Hole("32-known-password", "base/login_rate_limit.py", "self._refusals[who] < REFUSALS_PER_USER_MAX", "False"),
    Hole("33-subject-of-topic", "registry/permissions.py", ")-.+", ")-(?:key|value)"),
    Hole("34-full-registry", "registry/store.py", "if owner:", "if False:"),
    Hole("34-new-context", "registry/subject_routes.py", " or not state.has_context(split(subject)[0])", ""),
    Hole("35-hidden-fields", "registry/registration.py", "if submission.hides_differences:", "if False:"),
    Hole("36-unlogged-change", "registry/store.py", "last is not None and last.change is not None", "False"),
    Hole("36-unlogged-refusal", "registry/call.py", "self._denials.info(", "print("),
    Hole("37-worker-environment", "schemas/worker_process.py", " if _INHERITED.fullmatch(name)", ""),
    Hole("38-registry-in-browser", "registry/middleware.py", "if not has_login:", "if False:"),
    Hole("38-cross-site-login", "console/app.py", "if _is_cross_origin(request):", "if False:"),
    Hole("39-login-settings", _SETTINGS_ACCESS, "(*names, *replaced)", "replaced"),
    Hole("39-replaced-settings", _SETTINGS_ACCESS, "(*names, *replaced)", "names"),
    Hole("40-audit-level", _SETTINGS_ACCESS, "audit_trail.logger.name in names", "False"),
    Hole("41-unreadable-source", _DEAD_LETTERS, "may_copy = all(", "may_copy = any("),
    Hole("46-release-with-delay", "broker/shares/authors.py", "self.may(author, Operation.WRITE, topic)", "True"),
    Hole("47-lost-compression", "broker/delays/mover.py", "attributes & COMPRESSION_MASK", "0"),
    Hole("48-derived-topics", "node/security/derived_topics.py", "_main_topic(image, question.name)", "question.name"),
    Hole(
        "41-forged-author", "controller/decisions/configs.py", "wanted.pop(author_key, None)", "wanted.get(author_key)"
    ),
    Hole("42-dead-letter-topic", _DEAD_LETTERS, "command.principal, command.client_host = author", "pass"),
    without_check("43-shared-folder", "deploy/machine/folder_trust.py", "status.st_uid != os.geteuid() or is_shared"),
    Hole("43-foreign-settings", _STANDING, 'state.get("folder_id") == folder_id(folder)', "True"),
    Hole("43-foreign-links", _STANDING, "settings + links_out_of(folder, _OWN_NAMES)", "settings"),
    Hole(
        "44-default-password",
        "deploy/image/security_variables.py",
        '.get(_ALLOW_DEFAULT, "")',
        '.get(_ALLOW_DEFAULT, "true")',
    ),
    Hole("45-internal-topics", "node/security/command_permissions.py", "is_internal_topic(created.name)", "False"),
    Hole("49-secret-in-bucket", "broker/tiering/restore_points.py", "remove_secret(record)", "pass"),
    Hole("49-token-of-other-cluster", "broker/security/login_token.py", "cluster_id.encode() + ", ""),
    Hole(
        "49-token-lifetime",
        "broker/security/login_token.py",
        "expires_ms - now_ms > LIFETIME_MS_MAX + _CLOCK_SKEW_MS_MAX",
        "False",
    ),
    Hole("50-open-restore", "deploy/node/restoring.py", "self.check_metadata(old)", "pass"),
    Hole("51-table-folders", "tables/iceberg/catalog.py", "table_folder.mkdir(mode=0o700, ", "table_folder.mkdir("),
    Hole("52-unknown-author", "migration/group_settings.py", "safe_to_copy(settings)", "settings"),
    Hole("52-named-author", "node/security/settings_access.py", "if names_author(resource, config):", "if False:"),
    Hole("53-open-transaction", "broker/tiering/restore_points.py", "bool(self._error or self._held_back)", "False"),
    Hole("54-download-quota", "broker/bucket/downloads.py", "if requester.user:", "if False:"),
    Hole("55-other-queue", "tasks/dramatiq.py", "queues <= {message.queue_name}", "True"),
    Hole(
        "56-forged-dead-letter",
        "operations/dead_letters.py",
        "_contents(dead_letter.record) != _contents(original)",
        "False",
    ),
    Hole("56-aborted-original", "operations/dead_letters.py", '"read_committed"', '"read_uncommitted"'),
    Hole("57-copier-state", _TOOL_STATE, '(f"{NOTES}*",), Guard.ADMINISTRATOR', '(f"{NOTES}*",), Guard.NONE'),
    Hole(
        "58-chart-without-acls", "deploy/helm/klamm/templates/_security.tpl", "toString .Values.allowInsecure", '"true"'
    ),
    Hole(
        "59-new-topic",
        "node/security/command_permissions.py",
        "any(map(created.configs.get, ADMINISTRATOR_SETTINGS))",
        "False",
    ),
    Hole("59-changed-setting", _SETTINGS_ACCESS, "config.name in ADMINISTRATOR_SETTINGS", "False"),
    Hole("60-copy", _TOOL_STATE, "operation in _CHANGES_A_COPY", "False"),
    Hole("61-wildcard", "node/security/derived_topics.py", "rules.allows_only_by_wildcard(*question)", "False"),
    Hole(
        "62-idle-calls",
        "broker/rpc/client_memory.py",
        "self._announced.available(user) <= 0",
        "self._announced.held_by(user) >= self._announced.limit // 2",
    ),
    Hole("63-renamed-topic", "migration/survey.py", "taken.get(collision_key(pair.name), pair.name)", "pair.name"),
    Hole("64-manifest-type", "operations/archive/manifest.py", 'check_shape(content, Manifest, "")', "pass"),
    Hole(
        "65-open-connection", "broker/components.py", "self.metadata.add_listener(self._kafka.metadata_applied)", "pass"
    ),
    Hole("65-queued-request", "broker/kafka/connection.py", "self._login.end_if_revoked()", "None"),
    Hole("65-console-visit", "console/watch/watcher.py", "self.on_login_ended()", "pass"),
    without_check("66-broker", "node/security/authorization.py", "self.lacks_line and rules.entries"),
    Hole("66-controller", "controller/server.py", "self._raft.on_caught_up = self._check_authorizer", "pass"),
    Hole("66-empty-variable", "deploy/image/environment.py", "if value.strip() or name.endswith(_MEANT_EMPTY)", ""),
    Hole(
        "67-chart-settings",
        "deploy/helm/klamm/templates/_security.tpl",
        '(list "" "false")',
        '(list "" "false" "true")',
    ),
    Hole(
        "68-unfinished-pieces",
        "base/budget.py",
        "self.total - held > self._others_max",
        "self.total > self._others_max",
    ),
    Hole("68-backlog", "broker/rpc/client_memory.py", "self.unprepared.held_by(user)", "self.unprepared.total"),
    Hole(
        "68-all-connections", _CONNECTION_LIMITS, "self.places.can_make_room(normal_host(host), max(more, 1))", "False"
    ),
    Hole(
        "68-connections-of-a-listener",
        _CONNECTION_LIMITS,
        "not of_listener.take(",
        "of_listener.total >= of_listener.limit or not of_listener.take(",
    ),
    Hole("69-deleted-copy", "migration/ledger.py", "(_OF_THE_CLUSTER, section)", "(max(ends), section)"),
)

HOLES: Final = (*OF_APACHE_KAFKA, *OF_KLAMM)
