"""Log compaction: which logs, which records, and the cleaner that does the work."""
