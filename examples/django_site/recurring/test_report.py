from datetime import datetime

from klamm.tasks.django import run_due_tasks


def test_the_report_is_sent_on_weekdays(klamm, db, mailoutbox):
    run_due_tasks(now=datetime(2030, 1, 6, 7, 0))  # a Sunday
    assert mailoutbox == []

    run_due_tasks(now=datetime(2030, 1, 7, 7, 0))
    assert [message.subject for message in mailoutbox] == ["Report"]
