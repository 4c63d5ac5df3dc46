"""An assignment tells which topics exist. So a member gets none of those that it may not know of."""

from harness.classic_members import join, numbers, sync
from harness.consumer_groups import FakeTopics, GroupUnderTest, assigned
from klamm.proto.errors import ErrorCode

TOPICS = FakeTopics({"t": 1, "hidden": 1})


class Sees:
    """The permissions of one client."""

    def __init__(self, *names: str) -> None:
        self.names = set(names)

    def __call__(self, name: str) -> bool:
        return name in self.names


def test_an_expression_matches_what_the_member_may_see_and_follows_its_permissions() -> None:
    test, sees = GroupUnderTest(TOPICS), Sees("t")
    fields = {"subscribed_topic_regex": ".*", "sees_topic": sees}
    assert assigned(test.join("a", **fields)) == {"t": [0]}
    sees.names.add("hidden")
    test.set_topics(TOPICS)
    assert assigned(test.beat("a", 2, {"t": [0]}, sees_topic=sees)) == {"hidden": [0], "t": [0]}
    sees.names.remove("hidden")
    test.set_topics(TOPICS)
    assert assigned(test.beat("a", 3, {"hidden": [0], "t": [0]}, sees_topic=sees)) == {"t": [0]}


def test_another_coordinator_shows_no_more_topics_than_the_one_before() -> None:
    """Members do not send their expressions again when the coordinator changes."""
    test, few, many = GroupUnderTest(TOPICS), Sees("t"), Sees("t", "hidden")
    test.join("a", subscribed_topic_regex=".*", sees_topic=few)
    test.join("b", subscribed_topic_regex="h.*", sees_topic=few)
    epoch = test.beat("a", 2, {"t": [0]}, sees_topic=few).member_epoch
    test.reload()
    assert test.beat("a", epoch, {"t": [0]}, sees_topic=few).member_epoch == epoch
    assert test.group._change().subscribed_topics() == {"t"}
    join(test, "m", sees_topic=few)
    assert test.group._change().subscribed_topics() == {"t"}
    test.beat("b", epoch, {}, sees_topic=many)
    assert test.group._change().subscribed_topics() == {"t", "hidden"}, "b may see more by now"


def test_the_same_expression_of_another_client_matches_what_that_one_may_see() -> None:
    test = GroupUnderTest(TOPICS)
    test.join("a", subscribed_topic_regex=".*", sees_topic=Sees("t"))
    test.join("b", subscribed_topic_regex=".*")
    test.beat("a", 2, {"t": [0]})
    assert test.group._change().subscribed_topics() == {"t", "hidden"}


def test_a_classic_member_cannot_ask_for_topics_by_their_names() -> None:
    test = GroupUnderTest(FakeTopics({"t": 2}))
    test.join("a", "other")
    joined = join(test, "m", sees_topic=Sees())
    assert numbers(sync(test, joined)) == []
    joined = join(test, "m", sees_topic=Sees("t"))
    assert numbers(sync(test, joined)) == [0, 1]


def test_expressions_that_are_refused_are_not_kept() -> None:
    test = GroupUnderTest(TOPICS)
    test.join("a", subscribed_topic_regex="t", sees_topic=Sees("t"))
    for number in range(5):
        refused = test.join("b", subscribed_topic_regex=f"({number}", sees_topic=Sees("t"))
        assert refused.error is ErrorCode.INVALID_REGULAR_EXPRESSION
    assert list(test.group._topics._askers) == ["t"]
