"""The backend for django.tasks, with its worker command and with gunicorn.

Django 6 needs a newer Python than Klamm does, so the site runs in an environment of its own.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
import tomllib
from pathlib import Path

import httpx
import pytest
from harness.free_ports import free_range
from harness.least_rights import User, documented_rights
from harness.repository import ROOT
from harness.sample_project import assert_shows, write_files
from harness.samples import run_shell, sample
from klamm.client import Admin
from klamm.testing import Kit, LocalCluster, Program
from versions.run import UV, find_python

pytestmark = pytest.mark.integration

EXAMPLE = ROOT / "examples" / "django_site"
NEWER = ("3.12", "3.13", "3.14", "3.15")


@pytest.fixture(scope="module")
def environment(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("django")
    python = sys.executable if sys.version_info >= (3, 12) else next(filter(None, map(find_python, NEWER)), None)
    if python is None:
        if not shutil.which("micromamba"):
            pytest.skip("Django 6 needs Python 3.12 or newer, or micromamba to install it")
        run_shell("micromamba create --quiet --yes --prefix ./python --channel conda-forge python=3.12", folder)
        python = folder / "python" / "bin" / "python"
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    packages = [*project["dependencies"], *project["optional-dependencies"]["django"], "gunicorn", "pytest-django"]
    subprocess.run([UV, "--quiet", "venv", "--python", python, folder / "venv"], check=True)
    subprocess.run([UV, "--quiet", "pip", "install", "--python", folder / "venv", *packages], check=True)
    [installed] = folder.glob("venv/lib/python*/site-packages")
    (installed / "klamm").symlink_to(ROOT)
    return folder / "venv"


class Site:
    """A copy of the example site, with the files of django_site/ added."""

    def __init__(self, folder: Path, environment: Path) -> None:
        self.folder, self.python = folder, environment / "bin" / "python"
        for source in (EXAMPLE, Path(__file__).with_name("django_site")):
            shutil.copytree(source, folder, dirs_exist_ok=True)

    def run(self, command: str, exit_code: int = 0) -> str:
        """Runs a command that begins with `python`."""
        return run_shell(f"{self.python.parent}/{command}", self.folder, {"PYTEST_ADDOPTS": ""}, exit_code=exit_code)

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


def seed(klamm: Kit, task: str, *calls: list[object]) -> None:
    records = [{"id": str(number), "task": task, "args": args, "kwargs": {}} for number, args in enumerate(calls)]
    klamm.topic("default").seed(records)


def test_django_has_the_private_names_that_klamm_uses(site: Site) -> None:
    program = """
from dataclasses import fields
from django.tasks import TaskResult
from klamm.tasks.django.library_names import RETURN_VALUE, normalize_json

assert RETURN_VALUE in {field.name for field in fields(TaskResult)}
assert normalize_json({"pair": (1, 2)}) == {"pair": [1, 2]}
"""
    subprocess.run([site.python, "-c", program], cwd=site.folder, check=True)


def test_the_rights_in_the_access_guide_are_enough(secure_node: LocalCluster, site: Site) -> None:
    sender = User(secure_node, site.folder, documented_rights("Enqueueing in Django"))
    worker = User(secure_node, site.folder, documented_rights("A Django worker"))
    with Admin(**secure_node.client_settings("klamm", "admin")) as admin:
        admin.ensure_queue("default", partitions=1, backoff_ms=0)
    program = "from mails.tasks import send_invoice; send_invoice.enqueue('ann@example.org')"  # it fails twice
    run_shell(f'{site.python} -m django shell -c "{program}"', site.folder, sender.environment)
    command = [site.python, "-m", "django", "klamm_worker", "--burst"]
    output = subprocess.check_output(command, cwd=site.folder, env=os.environ | worker.environment, text=True)
    assert output.count("Subject: Invoice") == 1


def test_a_burst_runs_what_is_due(klamm: Kit, site: Site) -> None:
    queue = klamm.queue("default")
    program = (
        "import django.test, django.core.management as m;"
        "django.test.Client(HTTP_HOST='localhost').post('/sign-up', {'address': 'ann@example.org'});"
        "m.call_command('klamm_worker', '--burst')"
    )
    worker = klamm.run([site.python, "manage.py", "shell", "-c", program], cwd=site.folder, restart=False)
    assert worker.wait(timeout_s=100) == 0
    assert sorted(re.findall(r"Subject: (\w+)", worker.output)) == ["Invoice", "Welcome"]
    assert not queue.dead_letters() and not queue.members()


def test_the_page_shows_the_example() -> None:
    code = "".join(path.read_text(encoding="utf-8") for path in EXAMPLE.rglob("*.py"))
    for text in (sample("django-tasks"), sample("django-view"), sample("django-test")):
        assert text in code


@pytest.mark.full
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


@pytest.mark.full
def test_the_test_of_the_example(site: Site) -> None:
    assert "1 passed" in site.run("python -m pytest -p klamm.testing.pytest_plugin --klamm-brokers 1 -W error")


@pytest.mark.full
def test_the_backend_inside_a_site(site: Site) -> None:
    (site.folder / "outcomes.py").write_text(sample("django-outcomes"), encoding="utf-8")
    (site.folder / "on_commit.py").write_text(sample("django-on-commit"), encoding="utf-8")
    site.run("python -m pytest -p klamm.testing.pytest_plugin --klamm-brokers 1 --ds more_settings cases.py")


@pytest.mark.full
def test_results_reach_another_process(klamm: Kit, site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "more_settings")
    with (site.folder / "more_settings.py").open("a", encoding="utf-8") as settings:
        settings.write(sample("django-options"))
    site.run("python manage.py migrate klamm_results")
    program = (
        "import os; from checks.tasks import add; sent = [add.enqueue(1, n) for n in range(20)];"
        'assert not os.system(f"{os.sys.executable} manage.py klamm_worker default --burst --processes 2 --threads 2");'
        "print(sum(add.get_result(each.id).return_value for each in sent))"
    )
    assert site.run(f"python manage.py shell -c '{program}'").endswith("\n210\n")
    site.run(sample("django-prune"))
    klamm.queue("shop.default").wait_drained()


@pytest.mark.full
def test_sigterm_finishes_what_has_begun_and_costs_no_attempt(klamm: Kit, site: Site, checks: None) -> None:
    queue = klamm.queue("default")
    seed(klamm, "checks.tasks.wait", *([number] for number in range(6)))
    worker = site.start(klamm, "manage.py klamm_worker --processes 2 --threads 2")
    klamm.wait_until(lambda: worker.output.count("began") == 4)
    os.kill(worker.pid, signal.SIGTERM)
    klamm.wait_until(lambda: worker.output.count("Stopping") == 2)
    (site.folder / "go").touch()
    assert worker.wait() == 0 and worker.output.count("did ") == 4
    left = queue.progress()["default", 0]
    assert (left.lag, left.waiting, sum(left.attempts)) == (2, 2, 0) and not queue.members()


@pytest.mark.full
def test_the_task_of_a_killed_process_does_not_wait_for_its_lock(klamm: Kit, site: Site, checks: None) -> None:
    queue = klamm.queue("default", lock_s=3600)
    seed(klamm, "checks.tasks.wait", [0], [1])
    first = site.start(klamm, "manage.py klamm_worker --processes 2")
    klamm.wait_until(lambda: first.output.count("began") == 2)
    os.kill(int(re.findall(r"began 0 in (\d+)", first.output)[0]), signal.SIGKILL)  # the kit would end its session
    first.wait_for_output("Stopping")
    (site.folder / "go").touch()
    assert first.wait() == 1 and re.findall(r"did (\d)", first.output) == ["1"]

    seed(klamm, "checks.tasks.use_database", [], [])
    second = site.run("python manage.py klamm_worker --burst")
    assert "did 0" in second and second.count("was connected: False") == 2
    queue.wait_drained()


@pytest.mark.full
def test_processes_stop_when_their_parent_is_killed(klamm: Kit, site: Site) -> None:
    queue = klamm.queue("default")
    command = [site.python, "manage.py", "klamm_worker", "--processes", "2"]
    with subprocess.Popen(command, cwd=site.folder) as parent:  # the kit would kill the children too
        try:
            queue.wait_members(2)
        finally:
            parent.kill()
    queue.wait_members(0)


@pytest.mark.full
@pytest.mark.parametrize("option", ["", "--preload"])
def test_each_process_of_gunicorn_can_enqueue(klamm: Kit, site: Site, option: str) -> None:
    port, application = free_range(1), "django.core.wsgi:get_wsgi_application()"
    server = site.start(klamm, f"-m gunicorn {application} --max-requests 1 --bind 127.0.0.1:{port} {option}")
    server.wait_for_output("Listening at")
    for name in ("ann", "bob"):  # the second process is forked after the first has sent
        url = f"http://127.0.0.1:{port}/sign-up"
        httpx.post(url, data={"address": name}, trust_env=False, timeout=60).raise_for_status()
    assert [record.json["args"][-1] for record in klamm.topic("default").records()] == ["ann", "ann", "bob", "bob"]
