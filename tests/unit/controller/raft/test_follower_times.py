"""When a follower counts as caught up (KIP-836)."""

from klamm.controller.raft.follower_times import after_response


def test_a_follower_is_caught_up_as_of_the_last_time_whose_entries_it_has() -> None:
    times = None
    for now, match_index, leader_index, caught_up_at in (
        (1.0, 3, 9, None),
        (2.0, 9, 9, 2.0),
        (3.0, 9, 12, 2.0),
        (4.0, 12, 15, 3.0),  # always a little behind
        (5.0, 13, 20, 3.0),  # falling behind
        (6.0, 0, 20, 3.0),  # it has refused entries
        (7.0, 20, 20, 7.0),
    ):
        times = after_response(times, match_index, leader_index, now)
        assert (times.heard_at, times.caught_up_at) == (now, caught_up_at)
