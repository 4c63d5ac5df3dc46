"""A broker's settings: how it reads, describes, publishes and changes them."""
