"""Records as changes of a table: which key each one changes, which is the last, and what Debezium's events mean."""
