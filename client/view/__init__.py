"""What keeps a `TableView` current: a follower that reads its topic, and the contents that it fills."""
