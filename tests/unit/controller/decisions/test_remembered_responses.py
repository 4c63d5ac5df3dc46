"""The controller remembers its last answers by request id, up to a number and a size."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from klamm.controller.decisions import remembered_responses as module
from klamm.controller.decisions.remembered_responses import RememberedResponses


def filled(count: int, size: int = 4) -> RememberedResponses:
    return RememberedResponses.of((number.to_bytes(4, "big"), b"r" * size) for number in range(count))


def test_what_was_remembered_is_found_and_older_states_do_not_change() -> None:
    before = filled(3)
    after = before.with_response(b"new", b"answer")
    assert after.get(b"new") == b"answer"
    assert before.get(b"new") is None
    assert (len(before), len(after)) == (3, 4)
    assert [request_id for request_id, _ in after][-1] == b"new"


def test_the_oldest_go_first() -> None:
    responses = filled(module.RESPONSES_MAX + 500)
    assert len(responses) == module.RESPONSES_MAX
    assert responses.get((499).to_bytes(4, "big")) is None
    assert responses.get((500).to_bytes(4, "big")) is not None
    assert next(iter(responses))[0] == (500).to_bytes(4, "big")


def test_large_answers_push_out_more(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "RESPONSES_BYTES_MAX", 100)
    responses = filled(50, size=16)  # 20 bytes each
    assert len(responses) == 5
    assert responses.size_bytes == 100
    responses = responses.with_response(b"huge", b"x" * 100)
    assert len(responses) == 0
    assert responses.size_bytes == 0


@pytest.mark.job("slow")
@given(
    st.lists(st.integers(0, 30), max_size=80),
    st.integers(0, 80),
)
def test_a_restored_controller_forgets_at_the_same_time(sizes: list[int], split: int) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(module, "RESPONSES_MAX", 12)
        patch.setattr(module, "RESPONSES_BYTES_MAX", 200)
        patch.setattr(module, "_PIECE_SIZE", 5)
        pairs = [(number.to_bytes(2, "big"), b"x" * size) for number, size in enumerate(sizes)]
        live = RememberedResponses.of(pairs[:split])
        restored = RememberedResponses.of(live)
        for pair in pairs[split:]:
            live, restored = live.with_response(*pair), restored.with_response(*pair)
        assert live == restored
        assert (live.count, live.size_bytes) == (restored.count, restored.size_bytes)
        assert live.count == len(list(live)) <= 12
        assert live.size_bytes == sum(len(key) + len(value) for key, value in live) <= 200
