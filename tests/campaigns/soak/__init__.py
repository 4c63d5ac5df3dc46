"""The soak campaign: brokers are restarted under the common workload, and no process may leak anything."""
