"""The django campaign: a site enqueues and runs tasks while its processes and the brokers are killed."""
