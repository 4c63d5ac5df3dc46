# Alerts for Prometheus: rule_files: [alerts.yml]. They expect the job "kafka" and the label kafka_cluster, as in
# docs/operations/monitoring.md. The annotation `page` names the section of Klamm's documentation that says what to do.
# In Kubernetes, clusters in different namespaces may have the same name, so the rules also use the label `namespace`.
# The Prometheus operator adds it. Where it is missing, the name alone counts.
groups:
  - name: kafka
    rules:
      # Whatever a node reports in `klamm status`. Each kind of problem brings its severity and its page as labels.
      - alert: KafkaCriticalProblem
        expr: >-
          klamm_broker_problems{severity="critical"} > 0
          or klamm_broker_notices{severity="critical"} > 0
          or klamm_controller_problems{severity="critical"} > 0
          or klamm_controller_notices{severity="critical"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports the problem {{ $labels.kind }}"
          description: "Run klamm status, which says what is wrong and what to do."
          page: "{{ $labels.page }}"

      # Two kinds have rules of their own below, which name the group or the file. One incident must not raise both.
      - alert: KafkaProblem
        expr: >-
          (klamm_broker_problems{severity="warning"} > 0
          or klamm_broker_notices{severity="warning"} > 0
          or klamm_controller_problems{severity="warning"} > 0
          or klamm_controller_notices{severity="warning"} > 0)
          unless on (namespace, kafka_cluster, instance, kind) ALERTS{alertname=~"KafkaGroupStalled|KafkaCertificateExpires"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports the problem {{ $labels.kind }}"
          description: "Run klamm status, which says what is wrong and what to do."
          page: "{{ $labels.page }}"

      # A dead node reports nothing, so the next rules look for it, and for what it leaves behind.
      - alert: KafkaNodeDown
        expr: >-
          up{job="kafka"} == 0
          or klamm_controller_silence_seconds > 30
          or kafka_server_raftmetrics_current_leader < 0
          or klamm_controller_catching_up == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer, or takes no part in the cluster"
          description: "Check its machine, its network and its log. Until it is back, another failure may stop producers."
          page: docs/operations/troubleshooting.md#what-the-status-says

      # This needs no living node. It looks back for a day, because Prometheus forgets a target whose pod is gone.
      - alert: KafkaNoActiveController
        expr: >-
          count by (namespace, kafka_cluster) (count_over_time(up{job="kafka"}[1d]))
          unless sum by (namespace, kafka_cluster) (kafka_controller_kafkacontroller_activecontrollercount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster {{ $labels.kafka_cluster }} is down, or has lost most of its controllers"
          description: "No active controller answers. Start the nodes, and check that they can reach each other."
          page: docs/operations/troubleshooting.md#the-whole-cluster-is-down

      - alert: KafkaOfflinePartitions
        expr: sum by (namespace, kafka_cluster) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader"
          description: "Nobody can write to them or read from them. Start the brokers that have their replicas."
          page: docs/operations/troubleshooting.md#what-the-status-says

      - alert: KafkaUnderMinIsr
        expr: sum by (namespace, kafka_cluster) (kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions refuse records with acks=all"
          description: "They have fewer in-sync replicas than min.insync.replicas."
          page: docs/operations/troubleshooting.md#what-the-status-says

      - alert: KafkaUnderReplicated
        expr: sum by (namespace, kafka_cluster) (kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions lack a replica"
          description: "A broker is down, or too slow to follow. Another failure may stop producers."
          page: docs/operations/troubleshooting.md#what-the-status-says

      # The setting stall.warning.ms changes the time for a group, or exempts it.
      - alert: KafkaGroupStalled
        expr: klamm_group_stall_seconds >= klamm_group_stall_limit_seconds
        labels: {severity: warning, kind: group_stalled}
        annotations:
          summary: "{{ $labels.group }} has stood still in {{ $labels.topic }} for {{ $value | humanizeDuration }}"
          description: "Its consumers or workers have stopped, or a handler hangs. klamm status says more."
          page: docs/reference/problems.md#a-group-or-a-queue-stands-still

      # This also covers a schema registry. Once a node's certificate has expired, KafkaCriticalProblem takes over.
      - alert: KafkaCertificateExpires
        expr: >-
          klamm_certificate_expiry_seconds - time() < 14 * 86400
          unless klamm_certificate_expiry_seconds - time() >= klamm_certificate_lifetime_seconds / 4
          unless on (namespace, kafka_cluster, instance) (klamm_broker_problems{kind="certificate_expired"} > 0
          or klamm_controller_problems{kind="certificate_expired"} > 0)
        labels: {severity: warning, kind: certificate_expires}
        annotations:
          summary: "The certificate {{ $labels.file }} of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
          description: "Replace the file. The node takes the new one without a restart."
          page: docs/security/passwords.md#renew-a-certificate
