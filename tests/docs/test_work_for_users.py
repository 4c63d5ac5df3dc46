"""Each row in the access guide's table of work on a user's behalf has tests."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
TESTS = {
    "Delivering a delayed record": [
        "write_on_the_topic_covers_its_inbox_and_nothing_else_does",
        "a_full_inbox_refuses_records_until_its_ladder_is_emptied",
        "a_deny_on_a_topic_covers_its_inbox_and_ladder",
        "a_mask_covers_delayed_records_and_dead_letters_of_dead_letters",
    ],
    "Retrying a released job": [
        "a_reader_delays_jobs_only_in_the_topics_of_its_queue",
        "retries_leave_half_of_the_waiting_bytes_to_producers",
        "retries_are_compressed_and_count_against_the_quota_of_their_author",
    ],
    "Writing a dead letter": [
        "a_copy_needs_read_on_its_source_for_both_users_who_asked_for_it",
        "letters_are_compressed_and_count_against_the_quota_of_their_author",
        "a_deny_of_read_on_a_topic_covers_its_dead_letters",
    ],
    "Downloading from the bucket": [
        "downloads_keep_to_the_quota_of_their_client",
        "downloads_for_a_kafka_client_count_for_its_user_and_client_id",
        "a_user_does_not_wait_behind_the_downloads_of_another",
    ],
    "Copying a queue's settings": [
        "only_an_administrator_may_name_the_author_of_a_setting",
        "settings_follow_with_their_authors",
        "copies_of_jobs_need_consent_for_each_topic_of_an_unknown_author",
    ],
}


def test_each_kind_of_work_has_tests() -> None:
    table = (ROOT / "docs/security/access.md").read_text().partition("| Work |")[2].partition("\n\n")[0]
    assert [line.split("|")[1].strip() for line in table.splitlines()[2:]] == list(TESTS)
    sources = (path.read_text() for path in (ROOT / "tests").rglob("test_*.py"))
    defined = {name for source in sources for name in re.findall(r"def test_(\w+)", source)}
    assert not {name for names in TESTS.values() for name in names} - defined
