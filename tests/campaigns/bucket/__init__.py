"""The campaign `bucket`: tiered topics on a real S3 server."""
