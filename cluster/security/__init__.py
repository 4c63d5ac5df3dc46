"""The ACLs, SCRAM credentials and quotas that all nodes share. Pure: no clock, no socket."""
