"""A new user follows the README, in a new clone and a new virtual environment. Needs the package index."""

import os
import re
import shutil
import signal

import httpx
import pytest
from docs.readme import page, steps
from docs.readme.terminal import Terminal
from harness.sample_project import write_files
from harness.samples import sample
from harness.waiting import WAIT_S

# The time-out allows for downloads.
pytestmark = pytest.mark.timeout(600)


@pytest.mark.rules("3")
def test_the_readme_works_up_to_the_demo_which_loses_no_acked_record(terminal: Terminal) -> None:
    (terminal.folder / "hello.py").write_text(page.program("from klamm.client import Producer, read\n"))
    terminal.follow(*steps.START)
    terminal.follow(*steps.NEXT)
    assert (terminal.home / ".bash_completions" / "klamm.sh").is_file()
    visit_the_console(terminal)
    terminal.follow(*steps.END, *steps.OTHER_CLUSTERS)

    shown = terminal.follow(steps.DEMO)
    for fault in ("kill -9 of the leader", "kill -9 of the active controller", "SIGSTOP of a follower"):
        assert fault in shown
    assert "a flipped bit in a leader's log" in shown and "the consumer received intact records" in shown
    assert all(f"records of partition {partition} on all replicas" in shown for partition in range(6))
    assert "ERROR" not in shown and "slowed down" in shown


def visit_the_console(terminal: Terminal) -> None:
    with terminal.start(f"{steps.CONSOLE.command} --port 0") as console:
        assert console.stdout is not None
        try:
            line = console.stdout.readline()
            address = re.search(steps.CONSOLE.prints, line)
            assert address, line
            with httpx.Client(follow_redirects=True, trust_env=False, timeout=WAIT_S) as browser:
                first = browser.get(address[1]).raise_for_status()
                assert "letters" in browser.get(first.url.join("topics")).text
        finally:
            os.killpg(console.pid, signal.SIGINT)
        assert "Traceback" not in console.stdout.read()


def test_after_an_install_from_a_clone_the_test_finds_the_duplicate_until_it_is_fixed(terminal: Terminal) -> None:
    terminal.enter_new_project()
    assert sample("tutorial-install").strip() == steps.INSTALL.command
    terminal.follow(steps.INSTALL)
    assert terminal.run("klamm --version").endswith(" (compiled)\n" if shutil.which("gcc") else " (pure Python)\n")
    [package] = terminal.folder.glob(".venv/lib/*/site-packages/klamm")
    assert {path.name for path in package.iterdir()}.isdisjoint({"tests", "examples", "setup.py"})
    assert sorted(path.name for path in package.glob("docs/**/*.*")) == ["access.md", "rules.md"], "the console's pages"
    write_files(terminal.folder, sample("tutorial-service"), f"# test_billing.py\n{page.program('def test_')}")
    failure = terminal.run("pytest", exit_code=1)
    assert "1 failed" in failure and page.output() in failure

    fixed = {"Producer(common)": 'Producer({**common, "enable.idempotence": True})'}
    write_files(terminal.folder, sample("tutorial-service", fixed))
    assert "1 passed" in terminal.run("pytest")
