"""Longer reads of a log for the rest of the broker: uploads, comparisons and checks. Getters are its methods."""
