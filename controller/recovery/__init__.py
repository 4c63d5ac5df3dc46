"""`klamm recover`: builds new metadata for controllers that are lost or behind the brokers (rule 43)."""
