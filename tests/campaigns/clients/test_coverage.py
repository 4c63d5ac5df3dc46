"""A run that put nothing to the test is no proof."""

from campaigns.clients.coverage import LONG_SECONDS, Coverage, missing_endings, missing_refusals
from campaigns.history.copying import Ending
from campaigns.history.history import Kind, Operation, Outcome, Polled


def _done(client: str, kind: Kind, outcome: Outcome = "ok", records: int = 1, group: str | None = None) -> Operation:
    polls = tuple(Polled(0, offset, offset) for offset in range(records)) if kind == "poll" else ()
    return Operation(1, client, kind, 0, 1, outcome, polls=polls, group=group)


def test_a_run_in_which_everybody_wrote_and_read_is_covered() -> None:
    coverage = Coverage(["klamm", "other"])
    for client in ("klamm", "other"):
        coverage.note(_done(client, "send"))
        coverage.note(_done(client, "poll"))
    coverage.note(_done("klamm", "commit"))
    assert coverage.gaps() == []


def test_what_was_never_done_is_named() -> None:
    coverage = Coverage(["klamm", "other"])
    coverage.note(_done("klamm", "send"))
    coverage.note(_done("klamm", "poll"))
    coverage.note(_done("klamm", "commit", "failed"))
    coverage.note(_done("other", "send", "unknown"))
    coverage.note(_done("other", "poll", records=0))
    assert coverage.gaps() == [
        "no write of other was acked",
        "other read no record",
        "no group has committed an offset",
    ]


def test_a_copier_that_committed_nothing_is_named() -> None:
    coverage = Coverage([], ["copier-a", "copier-b"])
    coverage.note(_done("transactions", "commit", group="copier-a"))
    coverage.note(_done("transactions", "commit", "failed", group="copier-b"))
    assert coverage.gaps() == ["copier-b has committed no transaction"]


def test_a_long_campaign_must_see_transactions_end_in_every_way() -> None:
    some = {Ending.COMMITTED: 9, Ending.ABORTED: 2}
    assert missing_endings(some, LONG_SECONDS - 1, kills_clients=True) == []
    words = ["no transaction was timed out", "no transaction was fenced"]
    assert missing_endings(some, LONG_SECONDS, kills_clients=True) == words
    assert missing_endings(some, LONG_SECONDS, kills_clients=False) == words[:1]
    assert missing_endings(some | {Ending.TIMED_OUT: 1, Ending.FENCED: 1}, LONG_SECONDS, kills_clients=True) == []


def test_somebody_must_be_refused_when_a_permission_is_taken_away() -> None:
    assert missing_refusals(0, 0, LONG_SECONDS) == missing_refusals(2, 1, LONG_SECONDS) == []
    assert missing_refusals(1, 0, LONG_SECONDS - 1) == []  # for a short time, its owner may have nothing to write
    assert missing_refusals(1, 0, LONG_SECONDS) == ["a permission to write was taken away, and nobody was refused"]
