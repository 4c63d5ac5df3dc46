# Alerts for Prometheus: rule_files: [alerts.yml]. They work with Klamm, and with Apache Kafka behind a JMX exporter with
# Strimzi's rules, except those on metrics named klamm_.
# kafka_cluster is a label of the scrape configuration (docs/operations/monitoring.md).
groups:
  - name: kafka
    rules:
      - alert: KafkaNodeDown
        expr: up{job="kafka"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Its partitions are led by other brokers. Until it is back, another failure may stop producers."

      - alert: KafkaNoActiveController
        expr: sum by (kafka_cluster) (kafka_controller_kafkacontroller_activecontrollercount) != 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} active controllers, and there must be one"
          description: "Too few controllers run, or they cannot reach each other. No failed leader is replaced until then."

      - alert: KafkaControllersSilent
        expr: klamm_controller_silence_seconds > 30
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has heard no active controller for {{ $value | humanizeDuration }}"
          description: "If only some brokers say so, they are cut off: look at their network and certificates. If all do, too few controllers run."

      - alert: KafkaLinkBroken
        expr: klamm_broker_problems{kind="link_broken"} > 0 or klamm_controller_problems{kind="link_broken"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach a node that is running"
          description: "The cluster may not survive the next failure. klamm status names both ends of the link."

      - alert: KafkaOfflinePartitions
        expr: sum by (kafka_cluster) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader"
          description: "Nobody can write to them or read from them. Start the brokers that have their replicas."

      - alert: KafkaUnderMinIsr
        expr: sum by (kafka_cluster) (kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions refuse records with acks=all"
          description: "They have fewer in-sync replicas than min.insync.replicas."

      - alert: KafkaUnderReplicated
        expr: sum by (kafka_cluster) (kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions lack a replica"
          description: "A broker is down, or too slow to follow. Another failure may stop producers."

      - alert: KafkaUncleanElection
        expr: sum by (kafka_cluster) (increase(kafka_controller_controllerstats_uncleanleaderelections_total[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "A replica that was not in sync became leader"
          description: "Acknowledged records may be lost."

      - alert: KafkaRecordsUnreadable
        expr: klamm_broker_problems{kind=~"unrepairable|records_lost"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged replicas, and finds no intact copy"
          description: "Consumers may wait at the damage. Start the brokers with the other replicas, and run klamm status."

      - alert: KafkaPartitionsWait
        expr: klamm_broker_problems{kind=~"conflict|controllers_behind"} > 0 or klamm_controller_problems{kind=~"conflict|election_waits|controllers_behind"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} waits so that no record is lost ({{ $labels.kind }})"
          description: "Delete nothing. klamm status says why it waits and what to do."

      - alert: KafkaProblemLasts
        expr: klamm_broker_problems{kind!~"unrepairable|records_lost|conflict|controllers_behind|compaction_behind|copy_behind|bucket_.*|uploads_behind|backup_behind|link_broken"} > 0 or klamm_controller_problems{kind!~"conflict|election_waits|controllers_behind|link_broken"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has reported a problem for five minutes ({{ $labels.kind }})"
          description: "Damage is not repaired yet, a clock is wrong, a leader cannot be reached, or a background task has failed. klamm status says what to do."

      - alert: KafkaCompactionBehind
        expr: klamm_broker_problems{kind="compaction_behind"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Compaction on {{ $labels.instance }} does not keep up"
          description: "Compacted topics grow, and take longer to read from the start. klamm status names the partitions."

      - alert: KafkaBucketBehind
        expr: klamm_broker_problems{kind=~"bucket_unavailable|uploads_behind|backup_behind"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The bucket lacks recent records of {{ $labels.instance }} ({{ $labels.kind }})"
          description: "The disks fill up, and a restore would lose more than a few seconds. klamm status says why."

      - alert: KafkaBucketDamaged
        expr: klamm_broker_problems{kind="bucket_damaged"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read objects of {{ $value }} partitions"
          description: "Consumers wait at the damage. klamm status names the objects, and says what to do."

      - alert: KafkaStandbyBehind
        expr: klamm_broker_problems{kind="copy_behind"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} copies do not keep up with their source"
          description: "A failover would lose more than a few seconds. klamm migrate status says why."

      - alert: KafkaDiskDamagesData
        expr: increase(klamm_broker_recoveries_total{kind="repaired"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has repaired damaged records"
          description: "Nothing is lost, but the disk may be failing. Check it, and run klamm verify."

      - alert: KafkaRecordsSetAside
        expr: klamm_broker_notices{kind="set_aside"} > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps records that {{ $value }} replicas had to set aside"
          description: "They are kept only up to a limit. klamm status says how to export or drop them."

      - alert: KafkaIsrUnstable
        expr: sum by (kafka_cluster) (increase(kafka_server_replicamanager_isrshrinks_total[15m])) > 20 and sum by (kafka_cluster) (increase(kafka_server_replicamanager_isrexpands_total[15m])) > 20
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Replicas leave the ISRs and come back again and again"
          description: "A broker is overloaded, or its network or disk is slow."

      - alert: KafkaDiskNearlyFull
        expr: klamm_disk_free_bytes / klamm_disk_total_bytes < 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} free space"
          description: "When the reserve is reached, producers are refused. Shorten retention, or add space."

      - alert: KafkaLagGrows
        expr: sum by (kafka_cluster, consumergroup, topic) (delta(kafka_consumergroup_lag[5m])) > 0 and sum by (kafka_cluster, consumergroup, topic) (kafka_consumergroup_lag) > 1000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} falls behind in {{ $labels.topic }}"
          description: "Its consumers have been slower than the producers for 15 minutes, or have stopped."

      - alert: KafkaQueueGrows
        expr: delta(sum by (kafka_cluster, group) (max by (kafka_cluster, group, topic, partition) (klamm_share_group_lag))[5m:1m]) > 0 and sum by (kafka_cluster, group) (klamm_share_group_lag) > 1000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The queue {{ $labels.group }} grows"
          description: "Its workers have been slower than the producers for 15 minutes, or have stopped."

      - alert: KafkaDeadLettersBlocked
        expr: sum by (kafka_cluster, group) (klamm_share_group_dead_letters_blocked) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The queue {{ $labels.group }} cannot write its dead letters or retries"
          description: "Their jobs are kept for now. `klamm queues describe` says why."

      - alert: KafkaJobsExpireSoon
        expr: sum by (kafka_cluster, group) (klamm_share_group_expiring) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The oldest job of {{ $labels.group }} has reached half of its topic's retention"
          description: "Add workers, or raise retention.ms, before the job is deleted."

      - alert: KafkaJobsDeleted
        expr: sum by (kafka_cluster, group) (increase(klamm_share_group_deleted_jobs_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: "Jobs of {{ $labels.group }} were deleted before they were done"
          description: "`klamm queues describe` says how many."

      - alert: KafkaCertificateExpires
        expr: klamm_certificate_expiry_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.file }} of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
          description: "Replace the file. The node takes the new one without a restart."
