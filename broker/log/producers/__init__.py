"""What a log remembers about its producers and their transactions."""
