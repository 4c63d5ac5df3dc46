"""The table of buffers names every budget in the source, and each of its rows has a test and an attack."""

from __future__ import annotations

import re
from pathlib import Path

from campaigns.memory.attacks import ATTACKS

ROOT = Path(__file__).parents[2]
_CONNECTION, _GRPC = "broker/kafka/test_connection.py", "broker/rpc/test_client_memory.py"
_LARGE, _SHARES = "broker/rpc/test_large_batches.py", "broker/kafka/handlers/test_share_fetch.py"
_HTTP = "registry/test_listener.py"
_GROUPS = "broker/groups/test_user_shares.py"
_TRANSACTIONS = "broker/transactions/test_coordinator.py"
TESTS = {
    "kafka_requests": (_CONNECTION, "unfinished_requests_of_some_users_do_not_stop_another"),
    "kafka_paused": (_CONNECTION, "only_so_many_connections_of_a_user_wait_for_memory"),
    "kafka_logins": ("broker/kafka/test_sasl_login.py", "when_memory_before_the_login_is_short"),
    "kafka_connections": (_CONNECTION, "one_address_cannot_take_all_connections"),
    "responses": (_GRPC, "unread_responses_of_any_method_count_over_all_connections_of_a_user"),
    "large_responses": (_LARGE, "the_large_responses_of_one_user_leave_room_for_another"),
    "fetch_session_partitions": (
        "broker/kafka/handlers/shared/test_fetch_session.py",
        "the_sessions_of_one_user_leave",
    ),
    "share_sessions": (_SHARES, "one_user_cannot_take_all_share_sessions"),
    "share_session_partitions": (_SHARES, "the_share_sessions_of_a_user_have_only_so_many_partitions"),
    "share_partitions": ("broker/shares/test_partition_manager.py", "the_partitions_of_one_user_leave_room"),
    "groups": (_GROUPS, "the_groups_of_one_user_leave_room_for_another"),
    "group_state": (_GROUPS, "the_stored_state_of_one_user_leaves_room_for_another"),
    "group_members": (_GROUPS, "the_members_of_one_user_leave_room_for_another"),
    "transactional_ids": (_TRANSACTIONS, "the_ids_of_one_user_neither_keep_out_nor_expire_those_of_another"),
    "transaction_state": (_TRANSACTIONS, "a_transaction_at_the_end_of_its_users_share_cannot_grow"),
    "grpc_arriving": (_GRPC, "the_connection_with_the_most_unfinished_requests_is_closed"),
    "grpc_requests": (_GRPC, "a_user_whose_waiting_requests_use_up_its_share_is_refused"),
    "grpc_calls": ("broker/rpc/test_logins.py", "a_user_has_only_so_many_calls_at_a_time"),
    "grpc_connections": ("broker/rpc/test_connection_watch.py", "one_address_cannot_keep_all_connections"),
    "grpc_unprepared_batches": ("broker/rpc/test_produce_stream.py", "a_user_does_not_wait_behind_the_unprepared"),
    "delayed_records": ("broker/delays/test_mover.py", "the_movers_of_one_topic_leave_memory_for_those_of_another"),
    "http_connections": (_HTTP, "silent_connections_cannot_keep_a_client_out"),
    "http_requests": (_HTTP, "unfinished_bodies_of_one_address_leave_room_for_another"),
    "http_responses": (_HTTP, "unread_responses_of_one_address_are_closed_and_another_is_served"),
    "console_readers": ("console/test_limits.py", "a_user_has_only_so_many_searches_at_a_time"),
    "decompression": ("broker/replication/batches/test_batch_preparation.py", "one_batch_is_prepared_at_a_time"),
    "downloads": ("broker/bucket/test_history.py", "a_user_does_not_wait_behind_the_downloads_of_another"),
    "batches in pieces": (_LARGE, "one_user_cannot_take_all_turns_to_join_a_batch"),
    "gRPC logins": ("broker/rpc/test_logins.py", "one_address_cannot_keep_others_from_logging_in"),
    "schemas to parse": ("registry/test_attacks.py", "the_slow_schemas_of_one_client_neither_hold_up_others"),
    "console visits": ("console/test_visitors.py", "the_logins_of_one_user_end_no_visit_of_another"),
    "metrics connections": ("cluster/process/monitoring/test_http_listener.py", "an_address_with_many_connections"),
}


def rows() -> list[str]:
    table = (ROOT / "docs/security/memory.md").read_text().partition("| Buffer |")[2].partition("\n\n")[0]
    return [line.split("|")[1].strip() for line in table.splitlines()[2:]]


def test_each_row_has_a_test_and_an_attack() -> None:
    assert [row.strip("`") for row in rows()] == list(TESTS)
    assert {each.buffer for each in ATTACKS} == set(TESTS)
    for path, name in TESTS.values():
        assert f"def test_{name}" in (ROOT / "tests/unit" / path).read_text()


def test_each_budget_has_a_row() -> None:
    paths = [
        path for folder in ("broker", "registry", "console", "transport") for path in (ROOT / folder).rglob("*.py")
    ]
    made = re.compile(r'(?:Budget(?:\[\w+\])?\(|\(Budget\[\w+\]\):.*?super\(\).__init__\()\s*"(\w+)"', re.DOTALL)
    in_source = {name for path in paths for name in made.findall(path.read_text())}
    assert in_source == {row.strip("`") for row in rows() if row.startswith("`")}
