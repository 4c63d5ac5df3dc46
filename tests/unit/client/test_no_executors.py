"""ruff bans executors in the SDK, but cannot see a method of an event loop. `client/threads.py` has the reason."""

from harness.repository import ROOT


def test_the_sdk_does_not_use_the_executor_of_a_loop() -> None:
    calls = (".run_in_executor(", "loop.getaddrinfo(", "loop().getaddrinfo(")
    paths = [path for folder in ("base", "client", "operations") for path in (ROOT / folder).rglob("*.py")]
    sources = {path: path.read_text(encoding="utf-8") for path in paths}
    assert [path for path, source in sources.items() if any(call in source for call in calls)] == []
