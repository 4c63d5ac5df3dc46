"""A log's folder and state, and the disk that it shares with other logs."""
