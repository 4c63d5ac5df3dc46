"""The explorer: runs a test again and again with faults, and finds the smallest one that makes it fail."""
