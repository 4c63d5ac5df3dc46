"""The status names the cause of a problem before its effects."""

from klamm.migration.overview import TopicStatus, problems_of


def test_a_stopped_topic_comes_first_and_equal_problems_share_a_line() -> None:
    statuses = [
        TopicStatus("invoices", "behind", problem="late"),
        TopicStatus("mails", "caught up"),
        TopicStatus("orders", "behind", problem="late"),
        TopicStatus("stock", "stopped", problem="truncated"),
    ]
    assert problems_of(statuses) == ["stock: truncated", "invoices, orders: late"]
