"""Each row in the tables of docs/use/celery.md has a test that follows its advice."""

import re

from harness.repository import ROOT

FOLDERS = ("integration/tasks", "integration/queues", "unit/client/share")

# The beginning of each row, and its test.
RECIPES = {
    "delay(...)": "test_a_task_is_sent_after_the_commit_and_never_after_a_rollback",
    "send(...)": "test_a_direct_call_enqueues_nothing",
    "apply_async(eta=...)": "test_run_after_and_pruning",
    "apply_async(queue=...)": "test_tasks_of_tasks_are_run_in_any_queue",
    "bind=True": "test_a_task_gives_up_by_its_attempt",
    "self.retry()": "test_a_task_that_fails_becomes_a_dead_letter",
    "self.retry(countdown=60)": "test_three_retries_come_about_a_minute_apart",
    "dont_autoretry_for": "test_only_the_listed_errors_are_not_retried",
    "current_task": "test_progress_is_found_by_the_id",
    "AsyncResult(id)": "test_results_reach_another_process",
    "revoke()": "test_the_admin_cancels_only_a_waiting_task",
    "task_prerun": "test_attempts_signals_and_results",
    "broker_url": "test_the_options_name_the_brokers_and_limit_the_wait",
    "result_backend": "test_attempts_signals_and_results",
    "result_expires": "test_run_after_and_pruning",
    "beat_schedule": "test_each_tick_makes_one_task",
    "an interval in beat_schedule": "test_a_cron_line_gives_an_interval",
    "timezone": "test_ticks_when_summer_time_begins_and_ends",
    "task_queues": "test_a_task_goes_to_its_declared_queue",
    "max_retries": "test_three_retries_come_about_a_minute_apart",
    "default_retry_delay": "test_three_retries_come_about_a_minute_apart",
    "task_publish_retry_policy": "test_the_options_name_the_brokers_and_limit_the_wait",
    "task_compression": "test_a_compressed_task_fits_into_a_small_batch",
    "task_always_eager": "test_the_immediate_backend_needs_no_cluster",
    "worker_concurrency": "test_sigterm_finishes_what_has_begun_and_costs_no_attempt",
    'worker_pool = "threads"': "test_sigterm_finishes_what_has_begun_and_costs_no_attempt",
    "task_time_limit": "test_tasks_that_hang_or_crash_fail_and_harm_no_other",
    "worker_max_tasks_per_child": "test_a_process_is_replaced_after_its_number_of_tasks",
    "worker_prefetch_multiplier": "test_it_fetches_ahead_only_what_it_finishes_soon",
    "visibility_timeout": "test_moving_the_time_does_not_end_the_lock_of_a_connected_worker",
    "Sentry's and OpenTelemetry's integrations": "test_sentry_and_traces_inside_a_site",
    "Flower": "test_the_admin_shows_a_failed_task_and_retries_it",
    "priorities": "test_a_second_queue_has_its_own_processes",
    "retries for each task": "test_a_second_backend_keeps_its_own_attempts",
    "a time limit for each task": "test_tasks_that_hang_or_crash_fail_and_harm_no_other",
    "update_state": "test_progress_is_found_by_the_id",
    "apply_async(task_id=...)": "test_an_id_is_saved_before_its_task_runs",
    "chains": "test_tasks_of_tasks_are_run_in_any_queue",
    "rate_limit": "test_postponing_costs_no_attempt",
    "soft_time_limit": "test_a_statement_timeout_ends_the_query_of_a_task",
    "worker_max_memory_per_child": "test_a_process_is_replaced_after_its_number_of_tasks",
    "expires": "test_a_task_can_tell_that_it_has_expired",
    "revoke(terminate=True)": "test_tasks_that_hang_or_crash_fail_and_harm_no_other",
    "schedules that are edited in the admin": "test_two_workers_make_one_task_for_each_tick",
    "the pools gevent and eventlet": "test_sigterm_finishes_what_has_begun_and_costs_no_attempt",
}


def test_each_recipe_has_a_test() -> None:
    page = (ROOT / "docs" / "use" / "celery.md").read_text(encoding="utf-8").replace("`", "")
    rows = re.findall(r"^\| (?!Celery|---)(.+?)(?:,| \|)", page, re.MULTILINE)
    assert rows == list(RECIPES)

    files = [path for folder in FOLDERS for path in (ROOT / "tests" / folder).rglob("*.py")]
    code = "".join(path.read_text(encoding="utf-8") for path in files)
    assert set(RECIPES.values()) <= set(re.findall(r"def (test_\w+)", code))
