"""Work on a log from outside: retention, compaction, scrub and repair."""
