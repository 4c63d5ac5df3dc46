"""What `klamm migrate` does: it copies another cluster, with every record at its offset. Nothing here prints."""
