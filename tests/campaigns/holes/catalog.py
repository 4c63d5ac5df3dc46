"""For each test in README.md, a small change to Klamm's code that opens the hole which the test is about."""

from __future__ import annotations

from typing import Final, NamedTuple


class Hole(NamedTuple):
    """With `opened` in place of `closed` in this file of the package, the test must fail."""

    test: str
    file: str
    closed: str
    opened: str


def without_check(test: str, file: str, condition: str) -> Hole:
    """A hole in which an `if` never holds."""
    return Hole(test, file, f"if {condition}:", "if False:")


_SCRAM: Final = "broker/security/sasl/scram.py"
_SASL_CONFIG: Final = "broker/security/sasl/config.py"
_SASL_LOGIN: Final = "broker/kafka/sasl_login.py"
_PARTITIONS: Final = "broker/access/partitions.py"
_NODES: Final = "transport/node_identity.py"
_NODE_CONFIG: Final = "cluster/settings/node_config.py"
_SETTINGS_ACCESS: Final = "cluster/security/settings_access.py"
_DEAD_LETTERS: Final = "broker/shares/dead_letter_writer.py"
_STANDING: Final = "deploy/machine/standing_cluster.py"
_DESCRIBE_FOR_ALL: Final = (
    "broker/security/authorizer.py",
    "(client.is_local_operator and operation is Operation.DESCRIBE)",
    "operation is Operation.DESCRIBE",
)

OF_APACHE_KAFKA: Final = (
    without_check("test_nobody_logs_in_as_somebody_else", "broker/security/sasl/plain.py", 'wanted not in ("", user)'),
    without_check(
        "test_replicas_of_others_do_not_copy_from_here", "broker/kafka/handlers/fetch.py", "request.replica_id >= 0"
    ),
    without_check(
        "test_no_flag_leads_around_the_right_to_a_transactional_id",
        _PARTITIONS,
        "transaction is None and len(records) >= HEADER_SIZE and records[_FLAGS_POSITION] & TRANSACTIONAL_FLAG",
    ),
    Hole(
        "test_secrets_are_shown_to_nobody",
        "broker/membership/config_description.py",
        'is_secret(config.name, value or "")',
        "False",
    ),
    Hole(
        "test_only_a_comparison_in_constant_time_decides",
        _SCRAM,
        "hmac.compare_digest(hashlib.new(digest, client_key).digest(), credential.stored_key)",
        "hashlib.new(digest, client_key).digest() == credential.stored_key",
    ),
    Hole(
        "test_memory_grows_with_what_came_not_with_what_was_claimed",
        "broker/kafka/framing.py",
        "bytearray(min(size, max(_GROWTH * len(part), _FIRST_BYTES)))",
        "bytearray(size)",
    ),
    Hole(
        "test_a_bomb_takes_no_more_memory_than_is_allowed",
        "proto/records/compression.py",
        "member.decompress(data, left + 1)",
        "member.decompress(data)",
    ),
    Hole(
        "test_what_would_not_protect_or_not_work_is_refused",
        "cluster/settings/jaas_keys.py",
        "module.name not in _MODULES",
        "False",
    ),
    Hole("test_what_would_not_protect_or_not_work_is_refused", _SASL_CONFIG, r'r"https?://[^\s/@]+(/\S*)?"', '".*"'),
    Hole(
        "test_without_one_of_its_acls_a_resource_still_has_the_others",
        "cluster/image.py",
        "self.access_rules.pop(rule, None)",
        "self.access_rules = dict.fromkeys(set(list(self.access_rules)[:1]) - {rule})",
    ),
    Hole(
        "test_a_placeholder_is_a_text_like_any_other",
        _NODE_CONFIG,
        "properties[name] = value",
        'properties[name] = __import__("os").path.expandvars(value.replace("${env:", "${"))',
    ),
    without_check(
        "test_a_last_message_must_belong_to_the_first_and_prove_the_password",
        _SCRAM,
        'not match["nonce"].endswith(nonce)',
    ),
)

OF_KLAMM: Final = (
    Hole(
        "test_a_client_cannot_follow_a_leader",
        _NODES,
        '/Replicate": Rule(_BROKER, _broker_id)',
        '/Replicate": Rule(_ANYBODY)',
    ),
    without_check(
        "test_an_epoch_that_nobody_was_given_displaces_no_follower",
        "broker/replication/streams/service.py",
        "not await self._until_registered(broker_id, broker_epoch)",
    ),
    Hole(
        "test_an_outsider_reaches_no_controller",
        "deploy/owned_cluster.py",
        "TCP if arguments.over_tcp else local_network(folder)",
        "TCP",
    ),
    Hole(
        "test_a_broker_speaks_in_its_own_name_only",
        _NODES,
        '/BrokerSession": Rule(_BROKER, _broker_id)',
        '/BrokerSession": Rule(_BROKER)',
    ),
    Hole("test_controllers_vote_in_their_own_name_only", _NODES, "return sender_id", "return None"),
    Hole(
        "test_a_large_request_is_refused_until_the_login_is_done",
        _SASL_LOGIN,
        "set_limit(sasl.config.request_bytes_max",
        "set_limit(sasl.request_bytes_max",
    ),
    without_check(
        "test_when_memory_before_the_login_is_short_the_largest_holders_are_closed",
        "broker/kafka/unauthenticated_limits.py",
        "self.memory.is_exceeded",
    ),
    Hole(
        "test_positions_of_partitions_that_do_not_exist_are_not_kept_without_bound",
        "broker/replication/streams/leader_session.py",
        "ahead = len(self._ahead) + len(request.positions)",
        "ahead = len(request.positions)",
    ),
    without_check(
        "test_a_user_has_only_so_many_calls_at_a_time",
        "broker/rpc/memory_guard.py",
        "connection.is_expelled or not calls.take(connection, connection.user, 1)",
    ),
    Hole("test_no_message_quotes_a_secret", _NODE_CONFIG, "key.is_sensitive or is_secret(key.name, text)", "False"),
    without_check(
        "test_a_login_with_a_lifetime_can_be_renewed_and_no_old_identity_survives",
        "broker/security/login_state.py",
        "self._user not in (None, login.user)",
    ),
    Hole(
        "test_a_produce_that_is_left_behind_needs_a_login",
        _SASL_LOGIN,
        "case LoginStep.SERVE:",
        "case LoginStep.SERVE | LoginStep.CLOSE | LoginStep.EXPIRED:",
    ),
    Hole("test_no_kafka_api_tells_whether_a_hidden_topic_exists", *_DESCRIBE_FOR_ALL),
    Hole("test_no_grpc_call_tells_whether_a_hidden_topic_exists", *_DESCRIBE_FOR_ALL),
    Hole(
        "test_a_client_id_proves_nothing",
        _PARTITIONS,
        " and self._client.may(Operation.CLUSTER_ACTION, ResourceType.CLUSTER)",
        "",
    ),
    without_check(
        "test_an_answer_belongs_to_the_client_and_the_command_that_got_it",
        "controller/active_controller.py",
        "command.principal",
    ),
    without_check(
        "test_a_client_needs_the_right_that_the_command_asks_for",
        "cluster/security/command_rights.py",
        "not allowed(right)",
    ),
    Hole(
        "test_for_others_than_its_principal_there_is_no_session_of_that_id",
        "broker/kafka/handlers/shared/fetch_session.py",
        " and session.owner == owner",
        "",
    ),
    Hole(
        "test_a_fetch_session_asks_again_at_each_fetch",
        _PARTITIONS,
        "generation != self._generation",
        "not self._generation",
    ),
    Hole(
        "test_files_and_folders_belong_to_the_user_of_the_node",
        "cluster/process/file_system.py",
        "_FILE_MODE: Final = 0o600",
        "_FILE_MODE: Final = 0o644",
    ),
    Hole(
        "test_the_lines_of_an_interval_are_bounded_and_the_rest_is_counted",
        "cluster/process/bounded_log.py",
        "if self._lines <= LINES_MAX:",
        "if True:",
    ),
    without_check(
        "test_no_folder_is_made_for_a_name_that_no_topic_can_have",
        "broker/log/folder/manager.py",
        "not is_partition_folder(str(topic_partition))",
    ),
    Hole(
        "test_a_kafka_request_has_no_more_entries_than_rights_explain",
        "broker/kafka/dispatch.py",
        "route.read(frame, position, context.entries_max)",
        "route.read(frame, position)",
    ),
    without_check(
        "test_no_grpc_request_has_more_entries_than_rights_explain",
        "broker/rpc/entry_guard.py",
        "has_more_entries(data, kind, ELEMENTS_FOR_ANYBODY)",
    ),
    Hole(
        "test_silent_connections_do_not_switch_off_the_health_checks",
        "cluster/process/monitoring/http_listener.py",
        "counts = Counter(other.host for other in (*self._connections, connection))",
        "return",
    ),
    without_check(
        "test_on_loopback_no_name_of_a_web_site_gets_the_metrics",
        "cluster/process/monitoring/http_listener.py",
        "self._is_misdirected(head)",
    ),
    without_check(
        "test_tokens_need_an_expected_audience_and_issuer",
        "broker/security/sasl/config.py",
        "missing := config.rules.missing_settings",
    ),
    Hole(
        "test_a_restore_brings_back_no_rights_unasked",
        "client/operations/archive/restore.py",
        "if with_rights or (is_empty and is_elsewhere):",
        "if True:",
    ),
    without_check(
        "test_a_manifest_names_nothing_outside_of_its_backup",
        "client/operations/archive/confinement.py",
        "not form.fullmatch(name)",
    ),
    Hole(
        "test_a_backup_with_a_link_is_refused",
        "client/operations/archive/confinement.py",
        "path.lstat()",
        "path.stat()",
    ),
    Hole(
        "test_every_change_leaves_a_line_that_says_who_made_it",
        "controller/active_controller.py",
        "machine.on_records = self._audit",
        "pass",
    ),
    Hole(
        "test_the_cookie_goes_to_no_address_that_others_know",
        "console/app.py",
        "visit.cookie, path=visit.root,",
        "visit.cookie,",
    ),
    without_check(
        "test_passwords_cannot_be_tried_without_end", "console/visitors.py", "not self._rate_limit.admit(attempt)"
    ),
    Hole("test_logging_out_takes_the_form_token_and_ends_live_views", "console/visitors.py", "visit.end()", "pass"),
    Hole(
        "test_logins_over_grpc_without_tls_are_refused_unless_the_file_allows_them",
        "broker/listeners.py",
        "not security.sasl.allows_plain_without_tls",
        "False",
    ),
    Hole(
        "test_the_image_adds_no_listener_that_is_weaker_than_the_others",
        "deploy/image/environment.py",
        "{name}:{protocol}",
        "{name}:PLAINTEXT",
    ),
    Hole(
        "test_an_entry_for_a_network_is_for_each_of_its_hosts",
        "cluster/security/access_rules.py",
        "is_in_network(host, entry.host)",
        "False",
    ),
    Hole(
        "test_nodes_are_closed_and_ports_advertised_for_localhost_are_published",
        "deploy/compose/three-nodes.yaml",
        "  KAFKA_LISTENER_NAME_NODES_SSL_KEYSTORE_LOCATION: /etc/kafka/node/node.pem\n"
        "  KAFKA_LISTENER_NAME_NODES_SSL_TRUSTSTORE_LOCATION: /etc/kafka/node/ca.pem\n",
        "",
    ),
    Hole(
        "test_only_the_ports_for_clients_are_open_to_every_pod",
        "deploy/kubernetes/cluster/network-policy.yaml",
        "- port: 9192",
        "- port: 9404",
    ),
    Hole(
        "test_the_command_hides_a_password",
        "deploy/image/__main__.py",
        "without_secrets(settings.text)",
        "settings.text",
    ),
    Hole(
        "test_a_quiet_log_still_has_the_audit_trail",
        "cluster/process/log_format.py",
        "level=logging.INFO",
        "level=level",
    ),
    Hole(
        "test_the_token_that_a_false_server_gets_is_good_at_no_node",
        "transport/node_protection.py",
        "token.encode(), certificate,",
        'token.encode(), b"",',
    ),
    Hole(
        "test_guesses_from_elsewhere_only_delay_a_first_login",
        "transport/login_rate_limit.py",
        " if failure.address == attempt.address]",
        "]",
    ),
    Hole(
        "test_a_password_that_has_worked_stays_good_beside_a_guesser",
        "transport/login_rate_limit.py",
        "self._refusals[who] < REFUSALS_PER_USER_MAX",
        "False",
    ),
    Hole("test_a_subject_with_the_name_of_a_topic_follows_that_topic", "registry/rights.py", ")-.+", ")-(?:key|value)"),
    Hole("test_one_user_can_fill_only_a_share_of_the_registry", "registry/store.py", "if owner:", "if False:"),
    Hole(
        "test_a_producer_cannot_create_a_context",
        "registry/subject_routes.py",
        " or not state.has_context(split(subject)[0])",
        "",
    ),
    Hole(
        "test_a_verdict_names_no_field_of_a_reference_that_the_client_may_not_read",
        "registry/registration.py",
        "if submission.hides_differences:",
        "if False:",
    ),
    Hole(
        "test_every_change_of_the_registry_leaves_a_line",
        "registry/store.py",
        "last is not None and last.change is not None",
        "False",
    ),
    Hole("test_refusals_leave_a_line_and_shorter_lists_do_not", "registry/call.py", "self._denials.info(", "print("),
    Hole(
        "test_a_worker_does_not_get_the_passwords_in_the_environment",
        "schemas/worker_process.py",
        " if _INHERITED.fullmatch(name)",
        "",
    ),
    Hole("test_web_sites_are_kept_out", "registry/middleware.py", "if not has_login:", "if False:"),
    Hole("test_another_site_cannot_log_a_browser_in", "console/app.py", "if _is_cross_origin(request):", "if False:"),
    Hole("test_settings_that_decide_who_logs_in_need_alter", _SETTINGS_ACCESS, "(*names, *replaced)", "replaced"),
    Hole(
        "test_replacing_all_settings_needs_alter_if_that_removes_logins",
        _SETTINGS_ACCESS,
        "(*names, *replaced)",
        "names",
    ),
    Hole(
        "test_the_level_of_the_audit_trail_needs_alter", _SETTINGS_ACCESS, "audit_trail.logger.name in names", "False"
    ),
    Hole(
        "test_a_copy_needs_read_on_its_source_for_both_users_who_asked_for_it",
        _DEAD_LETTERS,
        "may_copy = all(",
        "may_copy = any(",
    ),
    Hole(
        "test_a_group_uses_the_ladder_only_if_a_writer_of_the_topic_has_set_it_up",
        "broker/shares/authors.py",
        "self.may(author, Operation.WRITE, topic)",
        "True",
    ),
    Hole(
        "test_a_compressible_backlog_takes_at_most_twice_the_disk",
        "broker/delays/mover.py",
        "attributes & COMPRESSION_MASK",
        "0",
    ),
    Hole(
        "test_a_deny_on_a_topic_covers_its_inbox_and_ladder",
        "cluster/security/derived_topics.py",
        "_main_topic(image, question.name)",
        "question.name",
    ),
    Hole(
        "test_who_has_set_up_dead_letters_is_stored_and_cannot_be_forged",
        "controller/decisions/configs.py",
        "wanted.pop(author_key, None)",
        "wanted.get(author_key)",
    ),
    Hole(
        "test_letters_wait_while_the_user_who_named_their_topic_may_not_write_or_create_it",
        _DEAD_LETTERS,
        "command.principal, command.client_host = author",
        "pass",
    ),
    without_check(
        "test_a_folder_that_others_can_change_is_refused",
        "deploy/machine/folder_trust.py",
        "status.st_uid != os.geteuid() or is_shared",
    ),
    Hole(
        "test_settings_that_came_with_a_project_are_shown_and_not_used",
        _STANDING,
        'state.get("folder_id") == folder_id(folder)',
        "True",
    ),
    Hole(
        "test_links_that_came_with_a_project_are_not_followed",
        _STANDING,
        "settings + links_out_of(folder, _OWN_NAMES)",
        "settings",
    ),
    Hole(
        "test_bitnamis_known_password_needs_a_switch",
        "deploy/image/security_variables.py",
        '.get(_ALLOW_DEFAULT, "")',
        '.get(_ALLOW_DEFAULT, "true")',
    ),
    Hole(
        "test_the_right_to_create_topics_does_not_cover_those_of_coordinators",
        "cluster/security/command_rights.py",
        "is_internal_topic(created.name)",
        "False",
    ),
    Hole("test_the_bucket_has_no_secret", "broker/tiering/rounds.py", "remove_secret(record)", "pass"),
    Hole(
        "test_a_token_is_refused_by_another_cluster_with_the_same_secret",
        "broker/security/login_token.py",
        "cluster_id.encode() + ",
        "",
    ),
    Hole(
        "test_a_token_that_lasts_longer_than_a_login_is_refused",
        "broker/security/login_token.py",
        "expires_ms - now_ms > LIFETIME_MS_MAX + _CLOCK_SKEW_MS_MAX",
        "False",
    ),
    Hole(
        "test_a_cluster_with_acls_is_restored_into_open_nodes_only_on_request",
        "deploy/node/restoring.py",
        "self.check_metadata(old)",
        "pass",
    ),
    Hole(
        "test_other_accounts_cannot_enter_the_folders_of_a_sink",
        "tables/iceberg/catalog.py",
        "table_folder.mkdir(mode=0o700, ",
        "table_folder.mkdir(",
    ),
    Hole(
        "test_copies_of_jobs_need_consent_for_each_topic_of_an_unknown_author",
        "migration/group_settings.py",
        "safe_to_copy(settings)",
        "settings",
    ),
    Hole(
        "test_only_an_administrator_may_name_the_author_of_a_setting",
        "cluster/security/settings_access.py",
        "if names_author(resource, config):",
        "if False:",
    ),
    Hole(
        "test_a_large_open_transaction_stops_no_round",
        "broker/tiering/rounds.py",
        "bool(self._error or self._held_back)",
        "False",
    ),
    Hole(
        "test_downloads_keep_to_the_quota_of_their_client",
        "broker/bucket/downloads.py",
        "if requester.user:",
        "if False:",
    ),
    Hole(
        "test_strict_queues_reject_what_leads_to_another_queue",
        "tasks/dramatiq.py",
        "queues <= {message.queue_name}",
        "True",
    ),
)

HOLES: Final = (*OF_APACHE_KAFKA, *OF_KLAMM)
