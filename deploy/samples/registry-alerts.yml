# Alerts for Klamm's schema registry. Its job in the scrape configuration is schema-registry (docs/operations/registry.md).
groups:
  - name: schema-registry
    rules:
      - alert: SchemaRegistryDown
        expr: up{job="schema-registry"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The schema registry {{ $labels.instance }} does not answer"
          description: "Without another instance, producers and consumers fail at the first schema that they have not cached."
          page: docs/operations/troubleshooting.md#what-the-status-says

      - alert: SchemaRegistryNotReady
        expr: klamm_registry_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The schema registry {{ $labels.instance }} cannot work"
          description: "Its /readyz says why."
          page: docs/operations/troubleshooting.md#what-the-status-says

      - alert: SchemaRegistryErrors
        expr: sum by (namespace, kafka_cluster, instance) (increase(klamm_registry_requests_total{status=~"5.."}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Requests to the schema registry {{ $labels.instance }} fail"
          description: "Look at its log, and at the in-sync replicas of its topic."
          page: docs/operations/troubleshooting.md#what-the-status-says

      - alert: SchemaRegistryNearlyFull
        expr: klamm_registry_stored_bytes > 0.8 * klamm_registry_stored_bytes_max
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The schema registry {{ $labels.instance }} has used 80% of max.stored.bytes"
          description: "At the limit, it refuses new schemas. Delete unused versions permanently, or raise the setting."
          page: docs/operations/registry.md#size-limit
