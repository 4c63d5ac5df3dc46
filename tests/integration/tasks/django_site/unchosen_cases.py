"""Tests that have not chosen the cluster in their environment. Both Django's runner and pytest run them."""

import os
import sys
from unittest import mock

from django.core.management import call_command
from django.db import transaction
from django.tasks import default_task_backend as backend
from django.test import SimpleTestCase, TestCase
from django.utils import timezone
from klamm.client.environment import choose_for_tests
from klamm.tasks import connection
from klamm.tasks.django import run_due_tasks
from klamm.tasks.django.message import Message
from klamm.tasks.django.results.models import StoredResult
from klamm.tasks.django.schedule import Entry
from klamm.tasks.running_tests import ClusterNotChosenError, is_running
from mails.tasks import send_invoice

assert is_running() or "pytest" not in sys.modules, "what a test module does at its import counts too"


class BackendTest(TestCase):
    def test_enqueue_is_refused_before_it_stores_anything(self):
        with transaction.atomic(), self.assertRaisesMessage(ClusterNotChosenError, "fixture klamm"):
            send_invoice.enqueue("ann@example.org")
        assert not StoredResult.objects.exists()

    def test_stored_and_recurring_tasks_are_not_sent(self):
        now = timezone.now()
        with self.assertRaises(ClusterNotChosenError):
            backend.send("default", Message(send_invoice.module_path, [], {}, "id", now, None), {})
        entry = Entry.parse("default", send_invoice.module_path, {"cron": "* * * * *", "args": ["ann@example.org"]})
        with self.assertRaises(ClusterNotChosenError):
            backend.enqueue_tick(entry, now)

    def test_no_task_is_taken(self):
        with self.assertRaises(ClusterNotChosenError):
            run_due_tasks()
        with self.assertRaises(ClusterNotChosenError):
            call_command("klamm_worker", "--burst", "--threads=1")


class ConnectionTest(SimpleTestCase):
    """Dramatiq's broker does everything through a `Connection`."""

    def setUp(self):
        self.sender_class = self.enterContext(mock.patch.object(connection, "JobSender"))
        self.sender_class.return_value.is_inherited = False

    def test_the_choice_of_one_cluster_opens_no_other(self):
        self.enterContext(mock.patch.dict(os.environ, KLAMM_TEST_SERVERS="ci.invalid:1"))
        choose_for_tests("kit.invalid:1")
        for servers in ("ci.invalid:1", ["kit.invalid:1"]):
            connection.Connection(bootstrap_servers=servers).send("mails", b"")
        real = connection.Connection(bootstrap_servers="real.invalid:1")
        for use in (real.admin, lambda: real.send("mails", b""), lambda: real.consumer("mails")):
            self.assertRaises(ClusterNotChosenError, use)

    def test_a_producer_from_before_the_tests_is_not_used(self):
        early = connection.Connection()
        with mock.patch("klamm.tasks.running_tests.is_running", return_value=False):
            early.send("mails", b"")
        self.assertRaises(ClusterNotChosenError, early.send, "mails", b"")
        with mock.patch.dict(os.environ, KLAMM_BOOTSTRAP_SERVERS="ci.invalid:1", KLAMM_TEST_SERVERS="ci.invalid:1"):
            early.send("mails", b"")
        assert self.sender_class.call_count == 2
