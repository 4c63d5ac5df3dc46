"""The background work of a broker that has a bucket: uploads, backups, and the removal of objects."""
