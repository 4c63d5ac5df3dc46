# test_mails.py
from django.core import mail
from klamm.tasks.django import run_due_tasks


def subjects():
    run_due_tasks()
    return [message.subject for message in mail.outbox]


def test_a_new_user_gets_three_mails(klamm, db, client):
    client.post("/sign-up", {"address": "ann@example.org"})
    assert subjects() == ["Welcome"]  # the invoice has failed once

    klamm.time.advance(minutes=1)
    assert subjects() == ["Welcome", "Tips"]  # and now twice

    klamm.time.advance(minutes=1)
    assert subjects() == ["Welcome", "Tips", "Invoice"]
