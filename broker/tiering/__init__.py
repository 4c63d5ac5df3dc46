"""The background work of a broker that has a bucket: uploads, retention of both tiers, and the removal of objects."""
