"""What `klamm recover` does: new metadata for controllers that are lost or behind the brokers (rule 43)."""
