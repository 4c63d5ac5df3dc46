"""The parts of a log that roll, truncate and replace its segments."""
