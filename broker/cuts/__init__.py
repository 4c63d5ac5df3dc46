"""Takes one consistent cut across all brokers, for restore points and for backups in a directory (rule B14)."""
