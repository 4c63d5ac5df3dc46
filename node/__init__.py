"""What it takes to be a server: its process, its settings, its links and its problems."""
