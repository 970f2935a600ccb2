# Alert rules for Prometheus; docs/operations/monitoring.md explains them.
# Each cluster needs a scrape job of its own, with a name that begins with "ringd".
# `runbook` names a page of docs/operations, and the heading in it.
groups:
  - name: ringd
    rules:
      # The node reports nothing while it is down, so every other rule is silent then.
      - alert: RingdAllDown
        expr: max by (job) (up{job=~"ringd.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "no node of {{ $labels.job }} answers Prometheus"
          runbook: runbook.md#quorum-lost-503

      # Without a target there is no `up` either. Prometheus knows a job only by its past.
      - alert: RingdNoTargets
        expr: >-
          (group by (job) (last_over_time(up{job=~"ringd.*"}[1d])) unless group by (job) (up{job=~"ringd.*"}))
          or on () absent(up{job=~"ringd.*"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'Prometheus finds no node of {{ or $labels.job "any cluster" }}'
          runbook: monitoring.md#prometheus-and-grafana

      - alert: RingdDown
        expr: up{job=~"ringd.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus"
          runbook: runbook.md#node-is-down

      # A node that is cut off sees no quorum either, but others do.
      - alert: RingdQuorumLost
        expr: >-
          max by (job) (ringd_partitions_without_quorum) > 0
          unless on (job) (ringd_partitions_without_quorum == 0 and ringd_serving == 1)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} of 256 partitions of {{ $labels.job }} cannot be read or written"
          runbook: runbook.md#quorum-lost-503

      - alert: RingdCutOff
        expr: >-
          ringd_partitions_without_quorum > 0
          and on (job) (ringd_partitions_without_quorum == 0 and ringd_serving == 1)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches no quorum, although other nodes do: its clients are refused"
          runbook: runbook.md#network-cut

      - alert: RingdReadOnly
        expr: ringd_storage_read_only == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} stores no writes: its disk is nearly full"
          runbook: runbook.md#disk-full

      - alert: RingdDiskStuck
        expr: ringd_storage_stuck == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} stores no writes: its disk is stuck"
          runbook: runbook.md#stuck-disk

      - alert: RingdDiskNearlyFull
        expr: ringd_storage_disk_free_bytes < 2e9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of free disk space"
          runbook: runbook.md#disk-full

      - alert: RingdMemberDead
        expr: max by (job) (ringd_gossip_members{status="dead"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "members of {{ $labels.job }} marked dead: {{ $value }}"
          runbook: runbook.md#node-is-down

      - alert: RingdReplicaMissing
        expr: max by (job) (ringd_partitions_incomplete) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} of 256 partitions of {{ $labels.job }} lack a replica: one more failure can stop keys"
          runbook: runbook.md#node-is-down

      - alert: RingdNotServing
        expr: ringd_serving == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} joins, recovers, is drained or in standby"
          runbook: runbook.md#node-does-not-join

      # A node that founded a cluster of its own knows other members than the rest.
      - alert: RingdMembersDiffer
        expr: max by (job) (ringd_members) != min by (job) (ringd_members)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the nodes of {{ $labels.job }} disagree about the members"
          runbook: runbook.md#split-brain

      - alert: RingdHintsPending
        expr: ringd_hints_owed > 1000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} hints pending at {{ $labels.instance }}, for nodes that do not take them"
          runbook: runbook.md#node-is-down

      - alert: RingdExpiryLate
        expr: ringd_expiry_lag_seconds > 60
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "values on {{ $labels.instance }} have been due for {{ $value | humanizeDuration }}, and have not expired"
          runbook: runbook.md#keys-expire-late

      - alert: RingdJobFailed
        expr: ringd_job_failed == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} runs without {{ $labels.name }} after a panic"
          runbook: monitoring.md#background-jobs

      - alert: RingdOverloaded
        expr: rate(ringd_admission_refusals_total[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} requests per second with 429"
          runbook: runbook.md#overloaded-429

      - alert: RingdDiskSlow
        expr: rate(ringd_storage_log_sync_ms_total[5m]) / rate(ringd_storage_log_syncs_total[5m]) > 100
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "a sync of the commit log of {{ $labels.instance }} takes {{ $value | humanize }} ms"
          runbook: runbook.md#slow-disk

      - alert: RingdSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (
            rate(ringd_http_request_duration_seconds_bucket{route=~"/api/v1/data/[{]key[}](/put|/delete)?|redis"}[5m])
          )) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "one of 100 reads and writes at {{ $labels.instance }} takes more than {{ $value | humanizeDuration }}"
          runbook: runbook.md#slow-disk

      # The node derives the warning from the lifetime of each certificate.
      - alert: RingdCertificateExpires
        expr: ringd_chain_expiry_seconds and ringd_chain_warning_seconds <= time()
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the certificate {{ $labels.subject }} in {{ $labels.file }} of {{ $labels.instance }} expires at {{ $value | humanizeTimestamp }}"
          runbook: access.md#replace-certificates-and-tokens

      # A node exports a token only in its last week, and afterwards while clients send it.
      - alert: RingdTokenExpires
        expr: min by (job, token) (ringd_token_expiry_seconds)
        labels: {severity: warning}
        annotations:
          summary: "the token {{ $labels.token }} of {{ $labels.job }} is valid until {{ $value | humanizeTimestamp }}"
          runbook: access.md#replace-certificates-and-tokens

      # The node still serves, so nothing else shows this before its machine reboots.
      - alert: RingdNextStartUnsafe
        expr: ringd_next_start_unsafe > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} would not start correctly with the files on its disk"
          runbook: runbook.md#a-node-would-not-start-again

      # A node that missed a revocation still accepts the token. A deploy or a rolling restart takes minutes.
      - alert: RingdNodesDiffer
        expr: count by (job, setting) (count by (job, setting, fingerprint) (ringd_uniform_info)) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the nodes of {{ $labels.job }} differ in {{ $labels.setting }}"
          runbook: runbook.md#nodes-differ-in-tokens-or-settings

      # A rolling upgrade takes minutes; one that was interrupted stays as it is.
      - alert: RingdBuildsDiffer
        expr: count by (job) (count by (job, version, commit) (ringd_build_info)) > 1
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "the nodes of {{ $labels.job }} run {{ $value }} different programs"
          runbook: upgrade.md#upgrade-a-cluster

      - alert: RingdUdpBlocked
        expr: ringd_gossip_udp_blocked_members > 0 or ringd_gossip_own_udp_blocked > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "UDP between {{ $labels.instance }} and other members is blocked"
          runbook: runbook.md#udp-blocked
