"""Work on a log from outside: the deletion of segments, compaction, scrub and repair."""
