"""The backend for django.tasks, with its worker command and with gunicorn.

Django 6 needs a newer Python than Klamm does, so the site runs in an environment of its own.
"""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import uuid
from collections.abc import Iterator
from contextlib import ExitStack
from datetime import datetime, timedelta
from itertools import pairwise
from pathlib import Path

import httpx
import psutil
import pytest
from harness.django_environment import create_django_environment
from harness.free_ports import free_range
from harness.least_permissions import User, documented_permissions
from harness.postgres import NoPostgresError, Postgres, postgres
from harness.repository import ROOT
from harness.sample_project import assert_shows, write_files
from harness.samples import run_shell, sample
from harness.waiting import WAIT_S
from klamm.client import Admin
from klamm.testing import Kit, LocalCluster, Program

EXAMPLE = ROOT / "examples" / "django_site"
CASES = "-m pytest -p klamm.testing.pytest_plugin -p case_fixtures --klamm-brokers 1 --ds more_settings"

needs_fork = pytest.mark.skipif(sys.platform != "linux", reason="workers fork only on Linux")


@pytest.fixture(scope="module")
def environment(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return create_django_environment(tmp_path_factory.mktemp("django"))


class Site:
    """A copy of the example site, with the files of django_site/ added."""

    def __init__(self, folder: Path, environment: Path) -> None:
        self.folder, self.python = folder, environment / "bin" / "python"
        for source in (EXAMPLE, Path(__file__).with_name("django_site")):
            shutil.copytree(source, folder, dirs_exist_ok=True)

    def run(self, command: str, exit_code: int = 0) -> str:
        """Runs a command that begins with `python`."""
        return run_shell(f"{self.python.parent}/{command}", self.folder, {"PYTEST_ADDOPTS": ""}, exit_code=exit_code)

    def run_cases(self, file: str) -> None:
        """Runs a file of tests inside the site. These are dozens, so the time limit of one command does not apply."""
        command = [self.python, *CASES.split(), file]
        subprocess.run(command, cwd=self.folder, env=os.environ | {"PYTEST_ADDOPTS": ""}, check=True)

    def start(self, klamm: Kit, arguments: str) -> Program:
        return klamm.run([self.python, *arguments.split()], cwd=self.folder, restart=False)


@pytest.fixture
def site(tmp_path: Path, environment: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    return Site(tmp_path, environment)


@pytest.fixture
def checks(site: Site) -> None:
    """Adds the app with more tasks, but no results."""
    with (site.folder / "settings.py").open("a", encoding="utf-8") as settings:
        settings.write('INSTALLED_APPS += ["checks"]\n')
        settings.write('DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3"}}\n')


@pytest.fixture(scope="module")
def server() -> Iterator[Postgres]:
    with ExitStack() as stack:
        try:
            running = stack.enter_context(postgres())
        except NoPostgresError as error:
            pytest.skip(str(error))
        yield running


@pytest.fixture(params=["sqlite", "postgres"])
def database(request: pytest.FixtureRequest, site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """Switches the site to more_settings.py, which has the results."""
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "more_settings")
    if request.param == "postgres":
        entry = request.getfixturevalue("server").create_database(f"site_{uuid.uuid4().hex}")
        monkeypatch.setenv("SITE_DATABASE", json.dumps(entry | {"CONN_MAX_AGE": None}))


def seed(klamm: Kit, task: str, *calls: list[object]) -> None:
    records = [{"id": uuid.uuid4().hex, "task": task, "args": args, "kwargs": {}} for args in calls]
    klamm.topic("default").seed(records)


def states(site: Site) -> list[str]:
    """Returns the task and the state of each stored result."""
    program = "for row in StoredResult.objects.all(): print(row.task.rpartition('.')[2], row.state)"
    return sorted(site.run(f'python manage.py shell -v 0 -c "{program}"').splitlines())


def is_gone(pid: int | str) -> bool:
    try:
        return psutil.Process(int(pid)).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


def test_django_has_the_private_names_that_klamm_uses(site: Site) -> None:
    program = """
from dataclasses import fields
from django.conf import settings
from django.db import connection, transaction
from django.tasks import TaskResult
from klamm.tasks.django.library_names import RETURN_VALUE, commit_callbacks, is_in_transaction, normalize_json

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
with transaction.atomic():
    transaction.on_commit(print)
    assert is_in_transaction(connection) and commit_callbacks(connection) == [print]
assert RETURN_VALUE in {field.name for field in fields(TaskResult)}
assert normalize_json({"pair": (1, 2)}) == {"pair": [1, 2]}
"""
    subprocess.run([site.python, "-c", program], cwd=site.folder, check=True)


@pytest.mark.parametrize("runner", ["pytest", "django", "fork", "spawn"])
def test_a_test_cannot_reach_a_cluster_that_it_has_not_chosen(
    site: Site, monkeypatch: pytest.MonkeyPatch, runner: str
) -> None:
    program = f"""
import multiprocessing
from django.core.management import execute_from_command_line
multiprocessing.set_start_method({runner!r})
execute_from_command_line(["manage.py", "test", "unchosen_cases", "--parallel=2"])
"""
    commands = {"pytest": ["-m", "pytest", "unchosen_cases.py"], "django": ["-m", "django", "test", "unchosen_cases"]}
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "more_settings")
    monkeypatch.setenv("KLAMM_BOOTSTRAP_SERVERS", "production.invalid:9192")
    monkeypatch.setenv("PYTEST_ADDOPTS", "")
    subprocess.run([site.python, *commands.get(runner, ["-c", program])], cwd=site.folder, check=True)


def test_the_permissions_in_the_access_guide_are_enough(secure_node: LocalCluster, site: Site) -> None:
    sender = User(secure_node, site.folder, documented_permissions("Enqueueing in Django"))
    worker = User(secure_node, site.folder, documented_permissions("A Django worker"))
    with Admin(**secure_node.client_settings("klamm", "admin")) as admin:
        admin.ensure_queue("default", partitions=1, backoff_ms=0)
    program = "from mails.tasks import send_invoice; send_invoice.enqueue('ann@example.org')"  # it fails twice
    run_shell(f'{site.python} -m django shell -c "{program}"', site.folder, sender.environment)
    command = [site.python, "-m", "django", "klamm_worker", "--burst"]
    output = subprocess.check_output(command, cwd=site.folder, env=os.environ | worker.environment, text=True)
    assert output.count("Subject: Invoice") == 1


@pytest.mark.parametrize("database", ["sqlite"], indirect=True)
def test_the_permissions_of_a_worker_with_results_are_enough(
    secure_node: LocalCluster, site: Site, database: None
) -> None:
    sender = User(secure_node, site.folder, [])  # so the task is left to the worker
    worker = User(secure_node, site.folder, documented_permissions("A worker with Django's results"))
    with Admin(**secure_node.client_settings("klamm", "admin")) as admin:
        admin.ensure_queue("default", partitions=1, backoff_ms=0)
    site.run("python manage.py migrate")
    program = "from checks.tasks import say; say.enqueue('hello'); StoredResult.objects.update(send_at=timezone.now())"
    run_shell(f'{site.python} -m django shell -c "{program}"', site.folder, sender.environment)
    assert states(site) == ["say READY"]
    run_shell(f"{site.python} -m django klamm_worker default --burst", site.folder, worker.environment)
    assert states(site) == ["say SUCCESSFUL"]


@pytest.mark.parametrize("database", ["sqlite"], indirect=True)
def test_attempts_hold_for_a_worker_that_may_not_change_its_queue(
    secure_node: LocalCluster, site: Site, database: None
) -> None:
    user = User(secure_node, site.folder, documented_permissions("A worker with Django's results"))
    with Admin(**secure_node.client_settings("klamm", "admin")) as admin:
        admin.ensure_queue("default", partitions=1, backoff_ms=0)
    with (site.folder / "more_settings.py").open("a", encoding="utf-8") as settings:
        settings.write('TASKS["default"]["OPTIONS"] = {"queue_options": {"attempts": 1}}\n')
    site.run("python manage.py migrate")
    program = """
from checks.tasks import add, say
say.enqueue('its first worker may have run it')
with say.get_backend().connection.consumer('default') as consumer:
    next(consumer).release()
add.enqueue(1, 2, failures=1)
"""
    run_shell(f'{site.python} -m django shell -c "{program}"', site.folder, user.environment)
    command = [site.python, "-m", "django", "klamm_worker", "default", "--burst"]
    subprocess.run(command, cwd=site.folder, env=os.environ | user.environment, check=True)
    assert states(site) == ["add FAILED", "say FAILED"]


@pytest.mark.job("main-paths")
def test_a_burst_runs_what_is_due(klamm: Kit, site: Site) -> None:
    queue = klamm.queue("default")
    program = (
        "import django.test, django.core.management as m;"
        "django.test.Client(HTTP_HOST='localhost').post('/sign-up', {'address': 'ann@example.org'});"
        "m.call_command('klamm_worker', '--burst')"
    )
    worker = klamm.run([site.python, "manage.py", "shell", "-c", program], cwd=site.folder, restart=False)
    assert worker.wait(timeout_s=WAIT_S) == 0
    assert sorted(re.findall(r"Subject: (\w+)", worker.output)) == ["Invoice", "Welcome"]
    assert not queue.dead_letters() and not queue.members()


def test_the_page_shows_the_example() -> None:
    code = "".join(path.read_text(encoding="utf-8") for path in EXAMPLE.rglob("*.py"))
    for text in (sample("django-tasks"), sample("django-view"), sample("django-test"), sample("django-test-schedule")):
        assert text in code


@pytest.mark.timeout(600)
def test_a_reader_follows_the_page_in_an_empty_folder(klamm: Kit, environment: Path, tmp_path: Path) -> None:
    variables = {"PATH": f"{environment / 'bin'}{os.pathsep}{os.environ['PATH']}", "PYTEST_ADDOPTS": ""}
    by_fixtures = {'pip install "/path/to/klamm[django,console]"': "", "klamm up": ""}
    run_shell(sample("django-start", by_fixtures), tmp_path, variables)
    with (tmp_path / "mysite" / "settings.py").open("a", encoding="utf-8") as settings:
        settings.write(sample("django-settings"))
    write_files(tmp_path, sample("django-tasks"), sample("django-test"))
    assert_shows(run_shell(sample("django-run"), tmp_path, variables), sample("django-run-output"))

    (tmp_path / "mysite" / "urls.py").write_text(sample("django-view"), encoding="utf-8")
    plugin = {"pip install pytest-django": "", "--ds": "-p klamm.testing.pytest_plugin --klamm-brokers 1 --ds"}
    assert "1 passed" in run_shell(sample("django-pytest", plugin), tmp_path, variables)
    write_files(tmp_path, sample("django-unittest"))
    assert "Ran 1 test" in run_shell("python manage.py test mails", tmp_path, variables)

    with (tmp_path / "mysite" / "settings.py").open("a", encoding="utf-8") as settings:
        settings.write(sample("django-results") + sample("django-schedule"))
    with (tmp_path / "mails" / "tasks.py").open("a", encoding="utf-8") as tasks:
        tasks.write(sample("django-prune-task"))
    (tmp_path / "test_mails.py").write_text(sample("django-test-schedule"), encoding="utf-8")
    assert "1 passed" in run_shell(sample("django-pytest", plugin), tmp_path, variables)
    run_shell(sample("django-worker", {"1000": "1000 --burst"}), tmp_path, variables)


def test_the_test_of_the_example(site: Site) -> None:
    shutil.copy(EXAMPLE / "settings.py", site.folder)
    command = "python -m pytest -p klamm.testing.pytest_plugin --klamm-brokers 1 -W error"
    assert "1 passed" in site.run(command)
    assert "1 passed" in site.run(f"{command} --ds recurring.settings recurring")


@pytest.mark.timeout(600)
def test_the_backend_inside_a_site(site: Site) -> None:
    (site.folder / "outcomes.py").write_text(sample("django-outcomes"), encoding="utf-8")
    (site.folder / "on_commit.py").write_text(sample("django-on-commit"), encoding="utf-8")
    site.run_cases("cases.py")


@pytest.mark.timeout(600)
def test_commits_recurring_tasks_and_the_admin(site: Site, database: None) -> None:
    site.run_cases("database_cases.py")


@pytest.mark.timeout(600)
def test_the_recipes_for_users_of_celery(site: Site) -> None:
    (site.folder / "two_backends.py").write_text(sample("celery-backends"), encoding="utf-8")
    (site.folder / "retries.py").write_text(sample("celery-retries"), encoding="utf-8")
    (site.folder / "reject_on.py").write_text(sample("django-reject-on"), encoding="utf-8")
    site.run_cases("celery_cases.py")


@pytest.mark.timeout(600)
def test_sentry_and_traces_inside_a_site(site: Site) -> None:
    site.run_cases("monitoring_cases.py")


@pytest.mark.parametrize("database", ["postgres"], indirect=True)
def test_a_worker_and_its_children_report_to_sentry_and_continue_traces(klamm: Kit, site: Site, database: None) -> None:
    klamm.queue("default", attempts=1)
    site.run("python manage.py migrate")
    with (site.folder / "more_settings.py").open("a", encoding="utf-8") as settings:
        settings.write("import monitoring\n")
    program = "from checks.tasks import *; add.enqueue(1, 2, 9); crash.enqueue()"
    site.run(f'python manage.py shell -c "{program}"')
    assert site.start(klamm, "manage.py klamm_worker default --burst --max-tasks 1").wait(timeout_s=WAIT_S) == 0

    events = map(json.loads, (site.folder / "events").read_text(encoding="utf-8").splitlines())
    failures = sorted((event["transaction"], event["exception"]["values"][-1]["type"]) for event in events)
    assert failures == [("checks.tasks.add", "ValueError"), ("checks.tasks.crash", "WorkerLost")]
    spans = [json.loads(line) for line in (site.folder / "spans").read_text(encoding="utf-8").splitlines()]
    for task in ("add", "crash"):
        [run] = [span for span in spans if span["name"] == f"run checks.tasks.{task}"]
        names = {span["name"] for span in spans if span["context"]["trace_id"] == run["context"]["trace_id"]}
        assert names >= {"send default", "process default"} and run["status"]["status_code"] == "ERROR"


@pytest.mark.parametrize("database", ["postgres"], indirect=True)
def test_a_worker_leaves_the_pool_to_its_tasks(klamm: Kit, site: Site, database: None) -> None:
    klamm.queue("default")
    site.run("python manage.py migrate")
    pool = {"CONN_MAX_AGE": 0, "OPTIONS": {"pool": {"min_size": 1, "max_size": 1}}}
    schedule = {"checks.tasks.say": {"cron": "* * * * * *", "args": ["tick"]}}
    with (site.folder / "more_settings.py").open("a", encoding="utf-8") as settings:
        settings.write(f'DATABASES["default"] |= {pool}\n')
        settings.write(f'TASKS["default"]["OPTIONS"] = {{"schedule": {schedule}}}\n')
    seed(klamm, "checks.tasks.wait", [0])
    worker = site.start(klamm, "manage.py klamm_worker default --threads 2")
    klamm.wait_until(lambda: worker.output.partition("began")[2].count("said tick") >= 5)
    (site.folder / "go").touch()


@pytest.mark.parametrize("database", ["postgres"], indirect=True)
def test_a_statement_timeout_ends_the_query_of_a_task(klamm: Kit, site: Site, database: None) -> None:
    queue = klamm.queue("default", attempts=1)
    site.run("python manage.py migrate")
    seed(klamm, "checks.tasks.query", ["select pg_sleep(600)"])
    changes = {"290s": "2s", "python": site.python, "300": "300 default --burst 2> log"}
    run_shell(sample("django-statement-timeout", changes), site.folder)
    queue.wait_drained()
    assert "statement timeout" in queue.dead_letters()[0].reason


def test_a_second_queue_has_its_own_processes(klamm: Kit, site: Site, checks: None) -> None:
    with (site.folder / "settings.py").open("a", encoding="utf-8") as settings:
        settings.write('TASKS["default"]["QUEUES"] = ["default", "urgent"]\n')
    klamm.queue("default")
    seed(klamm, "checks.tasks.wait", [0])
    worker = site.start(klamm, "manage.py klamm_worker")
    worker.wait_for_output("began")
    klamm.topic("urgent").seed([{"id": "1", "task": "checks.tasks.say", "args": ["first"], "kwargs": {}}])
    worker.wait_for_output("said first")
    (site.folder / "go").touch()


def test_results_reach_another_process(klamm: Kit, site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "more_settings")
    with (site.folder / "more_settings.py").open("a", encoding="utf-8") as settings:
        settings.write(sample("django-options"))
    site.run("python manage.py migrate klamm_results")
    program = (
        "import os; from checks.tasks import add; sent = [add.enqueue(1, n) for n in range(20)];"
        'assert not os.system(f"{os.sys.executable} manage.py klamm_worker default --burst --processes 2");'
        "print(sum(add.get_result(each.id).return_value for each in sent))"
    )
    assert site.run(f"python manage.py shell -c '{program}'").endswith("\n210\n")
    site.run(sample("django-prune"))
    klamm.queue("shop.default").wait_drained()


@pytest.mark.parametrize("option", ["--processes", "--threads"])
def test_sigterm_finishes_what_has_begun_and_costs_no_attempt(
    klamm: Kit, site: Site, checks: None, option: str
) -> None:
    queue = klamm.queue("default")
    seed(klamm, "checks.tasks.wait", *([number] for number in range(4)))
    worker = site.start(klamm, f"manage.py klamm_worker {option} 2")
    klamm.wait_until(lambda: worker.output.count("began") == 2)
    for pid in {worker.pid, *map(int, re.findall(r"began \d in (\d+)", worker.output))}:  # as systemd does
        os.kill(pid, signal.SIGTERM)
    worker.wait_for_output("Stopping")
    (site.folder / "go").touch()
    assert worker.wait() == 0 and worker.output.count("did ") == 2
    left = queue.progress()["default", 0]
    assert (left.lag, left.waiting, sum(left.attempts)) == (2, 2, 0) and not queue.members()


def test_a_killed_process_is_replaced_and_its_task_does_not_wait_for_its_lock(
    klamm: Kit, site: Site, checks: None
) -> None:
    queue = klamm.queue("default", lock_s=3600)
    seed(klamm, "checks.tasks.wait", [0], [1])
    worker = site.start(klamm, "manage.py klamm_worker --processes 2")
    klamm.wait_until(lambda: worker.output.count("began") == 2)
    os.kill(int(re.findall(r"began 0 in (\d+)", worker.output)[0]), signal.SIGKILL)
    klamm.wait_until(lambda: worker.output.count("began 0") == 2)
    (site.folder / "go").touch()
    seed(klamm, "checks.tasks.use_database", [], [], [])
    queue.wait_drained()
    klamm.wait_until(lambda: worker.output.count("was connected: False") == 3)
    assert worker.output.count("began 1") == 1


def test_tasks_that_hang_or_crash_fail_and_harm_no_other(klamm: Kit, site: Site, database: None) -> None:
    queue = klamm.queue("default", attempts=1)
    site.run("python manage.py migrate")
    seed(klamm, "checks.tasks.hang", [])
    seed(klamm, "checks.tasks.crash", [])
    seed(klamm, "checks.tasks.say", *([number] for number in range(5)))
    command = [site.python, "manage.py", "klamm_worker", "default", "--burst", "--processes=2", "--time-limit=5"]
    output = subprocess.check_output(command, cwd=site.folder, stderr=subprocess.STDOUT, text=True)

    assert states(site) == ["crash FAILED", "hang FAILED", *["say SUCCESSFUL"] * 5]
    assert output.count("said ") == 5
    assert output.count("TimeLimitExceeded: ") == output.count("WorkerLost: ") == 1
    queue.wait_drained()
    reasons = sorted(dead_letter.reason.partition(":")[0] for dead_letter in queue.dead_letters())
    assert reasons == ["TimeLimitExceeded", "WorkerLost"]
    hanging, crashed = re.findall(r" with (\d+)$", output, re.MULTILINE)
    klamm.wait_until(lambda: is_gone(hanging) and is_gone(crashed))


def test_a_process_is_replaced_after_its_number_of_tasks(klamm: Kit, site: Site, checks: None) -> None:
    klamm.queue("default")
    seed(klamm, "checks.tasks.say", *([number] for number in range(5)))
    pids = re.findall(r"said \d in (\d+)", site.run("python manage.py klamm_worker --burst --max-tasks 2"))
    assert sorted(map(pids.count, set(pids))) == [1, 2, 2]


@pytest.mark.parametrize("option", ["--processes", "--threads"])
def test_a_task_can_start_and_end_processes(klamm: Kit, site: Site, checks: None, option: str) -> None:
    klamm.queue("default")
    seed(klamm, "checks.tasks.use_processes", [])
    output = site.run(f"python manage.py klamm_worker --burst {option} 1")
    assert f"children ended with {{-{signal.SIGTERM:d}}}, start method None" in output


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_all_processes_end_when_the_worker_is_killed(klamm: Kit, site: Site, checks: None, method: str) -> None:
    klamm.queue("default")
    seed(klamm, "checks.tasks.hang", [])
    command = [site.python, "manage.py", "klamm_worker", "--processes=2", f"--start-method={method}"]
    # The kit would kill the children too.
    with subprocess.Popen(command, cwd=site.folder, stdout=subprocess.PIPE, text=True) as parent:
        try:
            assert parent.stdout is not None
            child, helper = re.findall(r"\d+", next(line for line in parent.stdout if "hangs" in line))
            descendants = [process.pid for process in psutil.Process(parent.pid).children(recursive=True)]
        finally:
            parent.kill()
    klamm.wait_until(lambda: all(is_gone(pid) for pid in (child, helper, *descendants)))


def run_in_three_children(klamm: Kit, site: Site, resource: str, options: str = "") -> str:
    """Runs a worker whose site has opened one of checks/resources.py, which three children use. Returns its output."""
    queue = klamm.queue("default", attempts=1)
    with (site.folder / "mails" / "tasks.py").open("a", encoding="utf-8") as tasks:
        tasks.write(f"from checks import resources\nresources.load(resources.{resource})\n")
    seed(klamm, "checks.resources.use", [], [], [])
    worker = site.start(klamm, f"manage.py klamm_worker default --burst --max-tasks 1 {options}")
    assert worker.wait(timeout_s=WAIT_S) == 0
    assert not queue.dead_letters()
    assert len(set(re.findall(r"used in (\d+)", worker.output))) == 3
    assert "Traceback" not in worker.output
    return worker.output


@needs_fork
@pytest.mark.parametrize("resource", ["temporary_folder", "harmless_sockets", "closed_producer", "file_for_reading"])
def test_children_share_the_loaded_site(klamm: Kit, site: Site, checks: None, resource: str) -> None:
    assert run_in_three_children(klamm, site, resource).count("site loaded") == 1


@needs_fork
def test_each_write_to_an_open_file_arrives_once(klamm: Kit, site: Site, checks: None) -> None:
    run_in_three_children(klamm, site, "files_for_writing")
    lines = (site.folder / "audit.log").read_text(encoding="utf-8").splitlines()
    assert sorted(lines) == ["inherited"] * 3 + ["loaded"] + ["own"] * 3


@needs_fork
def test_children_draw_different_random_numbers(klamm: Kit, site: Site, checks: None) -> None:
    output = run_in_three_children(klamm, site, "random_numbers")
    assert len(set(re.findall(r"drew (\S+)", output))) == 3


@needs_fork
def test_a_connected_cache_is_closed_before_the_fork(
    klamm: Kit, site: Site, checks: None, monkeypatch: pytest.MonkeyPatch
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as cache:
        monkeypatch.setenv("CACHE_PORT", str(cache.getsockname()[1]))
        assert run_in_three_children(klamm, site, "redis_pool").count("site loaded") == 1


@needs_fork
def test_children_have_what_main_of_manage_py_has_set_up(klamm: Kit, site: Site, checks: None) -> None:
    program = """
if __name__ == "__main__":
    from django.conf import settings
    from django.core.management import execute_from_command_line
    settings.SET_BY_MAIN = True
    execute_from_command_line()
"""
    (site.folder / "manage.py").write_text(program, encoding="utf-8")
    run_in_three_children(klamm, site, "setting_of_main")


@needs_fork
@pytest.mark.parametrize(
    ("resource", "reason"),
    [("open_producer", "gRPC"), ("own_sqlite", "own.sqlite3"), ("own_thread", "mailer")],
)
def test_a_worker_says_why_it_spawns(klamm: Kit, site: Site, checks: None, resource: str, reason: str) -> None:
    output = run_in_three_children(klamm, site, resource)
    assert output.count("site loaded") >= 4
    assert output.count(reason) == 1


def test_a_worker_spawns_on_macos(klamm: Kit, site: Site, checks: None) -> None:
    with (site.folder / "settings.py").open("a", encoding="utf-8") as settings:
        settings.write("import klamm.client.network.fork as fork, types\n")
        settings.write("fork.sys = types.SimpleNamespace(platform='darwin')\n")
    output = run_in_three_children(klamm, site, "temporary_folder")
    assert output.count("site loaded") >= 4
    assert "Linux" in output


@needs_fork
@pytest.mark.parametrize(
    ("method", "resource", "is_forked"),
    [("spawn", "temporary_folder", False), ("fork", "own_sqlite", True), ("fork", "open_producer", False)],
)
def test_the_start_method_can_be_chosen(
    klamm: Kit, site: Site, checks: None, method: str, resource: str, is_forked: bool
) -> None:
    output = run_in_three_children(klamm, site, resource, f"--start-method {method}")
    assert (output.count("site loaded") == 1) == is_forked


@needs_fork
@pytest.mark.parametrize("database", ["postgres"], indirect=True)
@pytest.mark.parametrize(
    ("resource", "is_forked"),
    [("django_connection", True), ("django_pool", True), ("own_connection", False), ("own_pool", False)],
)
def test_no_connection_to_the_database_is_shared(
    klamm: Kit, site: Site, database: None, resource: str, is_forked: bool
) -> None:
    site.run("python manage.py migrate klamm_results")
    output = run_in_three_children(klamm, site, resource)
    assert (output.count("site loaded") == 1) == is_forked
    uses = set(re.findall(r"session (\d+) in (\d+)", output))
    assert len({session for session, _ in uses}) == len(uses) >= 4


@needs_fork
@pytest.mark.parametrize(("protocol", "is_forked"), [("grpc", False), ("http", True)])
def test_opentelemetry_exports_the_spans_of_each_child(
    klamm: Kit, site: Site, checks: None, monkeypatch: pytest.MonkeyPatch, protocol: str, is_forked: bool
) -> None:
    port = free_range(1)
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", f"http://127.0.0.1:{port}")
    collector = site.start(klamm, f"span_collector.py {protocol} {port}")
    collector.wait_for_output("listening")
    output = run_in_three_children(klamm, site, f"{protocol}_exporter")
    assert (output.count("site loaded") == 1) == is_forked
    assert ("gRPC" in output) != is_forked
    klamm.wait_until(lambda: collector.output.count("span of a child") == 3)


@needs_fork
def test_a_killed_template_harms_no_task(klamm: Kit, site: Site, checks: None) -> None:
    queue = klamm.queue("default")
    seed(klamm, "checks.tasks.wait", [0], [1])
    worker = site.start(klamm, "manage.py klamm_worker --processes 2")
    klamm.wait_until(lambda: worker.output.count("began") == 2)
    [template] = psutil.Process(worker.pid).children()
    template.kill()
    klamm.wait_until(lambda: is_gone(template.pid))

    os.kill(int(re.findall(r"began 0 in (\d+)", worker.output)[0]), signal.SIGKILL)
    klamm.wait_until(lambda: worker.output.count("began 0") == 2)
    (site.folder / "go").touch()
    queue.wait_drained()
    assert worker.output.count("began 1") == 1
    assert "template" in worker.output

    os.kill(worker.pid, signal.SIGKILL)
    assert worker.wait() == -signal.SIGKILL  # a crash that nobody waits for fails the test
    klamm.wait_until(lambda: all(map(is_gone, re.findall(r"began \d in (\d+)", worker.output))))


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_a_task_cannot_touch_the_terminal_of_its_worker(klamm: Kit, site: Site, checks: None, method: str) -> None:
    klamm.queue("default", attempts=1)
    seed(klamm, "checks.tasks.use_terminal", [])
    in_terminal = "import pty, sys; pty.spawn(sys.argv[1:])"
    worker = [site.python, "manage.py", "klamm_worker", "--burst", "--time-limit=10", f"--start-method={method}"]
    command = [site.python, "-c", in_terminal, *worker]
    output = subprocess.check_output(command, cwd=site.folder, stdin=subprocess.DEVNULL, text=True)
    assert "found a terminal: False" in output


@pytest.mark.parametrize(
    ("code", "hint"),
    [
        ("import a_missing_module", "a_missing_module"),
        ("import os; os.kill(os.getpid(), 9)", "signal 9"),
        ("import os, time; os.closerange(3, 100); time.sleep(1); os._exit(7)", "code 7"),
    ],
)
def test_a_worker_exits_if_new_processes_cannot_load_the_site(
    klamm: Kit, site: Site, checks: None, code: str, hint: str
) -> None:
    klamm.queue("default")
    worker = site.start(klamm, "manage.py klamm_worker --max-tasks 1 --start-method spawn")
    seed(klamm, "checks.tasks.wait", [0])
    worker.wait_for_output("began")
    (site.folder / "mails" / "tasks.py").write_text(code, encoding="utf-8")
    (site.folder / "go").touch()
    assert worker.wait() == 1 and hint in worker.output


def test_a_worker_stops_while_a_new_process_hangs(klamm: Kit, site: Site, checks: None) -> None:
    klamm.queue("default")
    worker = site.start(klamm, "manage.py klamm_worker --max-tasks 1 --start-method spawn")
    seed(klamm, "checks.tasks.wait", [0])
    worker.wait_for_output("began")
    hanging_import = "import time; print('importing', flush=True); time.sleep(600)"
    (site.folder / "mails" / "tasks.py").write_text(hanging_import, encoding="utf-8")
    (site.folder / "go").touch()
    worker.wait_for_output("importing")
    os.kill(worker.pid, signal.SIGTERM)
    assert worker.wait() == 0


@pytest.mark.parametrize("database", ["postgres"], indirect=True)
def test_a_restart_of_the_database_repeats_no_task(klamm: Kit, site: Site, database: None, server: Postgres) -> None:
    queue = klamm.queue("default", attempts=1)
    assert "migrate" in site.run("python manage.py klamm_worker default", exit_code=1)
    site.run("python manage.py migrate")
    worker = site.start(klamm, "manage.py klamm_worker default")
    seed(klamm, "checks.tasks.wait", [0])
    worker.wait_for_output("began")
    server.stop()
    (site.folder / "go").touch()
    worker.wait_for_output("results_unavailable")
    server.start()
    queue.wait_drained()

    server.stop()  # the idle child's connection is now stale
    server.start()
    seed(klamm, "checks.tasks.wait", [1])
    queue.wait_drained()
    assert states(site) == ["wait SUCCESSFUL"] * 2
    assert worker.output.count("began") == 2


def test_two_workers_make_one_task_for_each_tick(klamm: Kit, site: Site, database: None) -> None:
    queue = klamm.queue("default")
    schedule = {"checks.tasks.say": {"cron": "* * * * * *", "args": ["tick"]}}
    with (site.folder / "more_settings.py").open("a", encoding="utf-8") as settings:
        settings.write(f'TASKS["default"]["OPTIONS"] = {{"schedule": {schedule}}}\n')
    site.run("python manage.py migrate")
    workers = [site.start(klamm, "manage.py klamm_worker default") for _ in range(2)]
    queue.wait_members(2)
    klamm.wait_until(lambda: sum(worker.output.count("said tick") for worker in workers) >= 6)
    for worker in workers:
        os.kill(worker.pid, signal.SIGTERM)
    assert [worker.wait() for worker in workers] == [0, 0]

    run_count = sum(worker.output.count("said tick") for worker in workers)
    assert states(site).count("say SUCCESSFUL") == run_count
    ids = {record.json["id"] for record in klamm.topic("default").records()}
    ticks = sorted(datetime.fromisoformat(result_id.split("-")[1]) for result_id in ids)
    assert {later - earlier for earlier, later in pairwise(ticks)} == {timedelta(seconds=1)}


@pytest.mark.parametrize("option", ["", "--preload"])
def test_each_process_of_gunicorn_can_enqueue(klamm: Kit, site: Site, option: str) -> None:
    port, application = free_range(1), "django.core.wsgi:get_wsgi_application()"
    server = site.start(klamm, f"-m gunicorn {application} --max-requests 1 --bind 127.0.0.1:{port} {option}")
    server.wait_for_output("Listening at")
    for name in ("ann", "bob"):  # the second process is forked after the first has sent
        url = f"http://127.0.0.1:{port}/sign-up"
        httpx.post(url, data={"address": name}, trust_env=False, timeout=WAIT_S).raise_for_status()
    assert [record.json["args"][-1] for record in klamm.topic("default").records()] == ["ann", "ann", "bob", "bob"]
