"""How a node checks and records what its clients do, with the ACLs that the cluster has."""
