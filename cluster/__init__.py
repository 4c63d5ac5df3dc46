"""What the controllers agree on: the metadata records, the immutable image that they build, and its rules."""
