# Unit tests of the alert rules: promtool test rules alerts.test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 15s

tests:
  - name: a node is down, and the others keep their quorum
    interval: 15s
    input_series:
      - series: 'up{job="ringd", instance="a"}'
        values: '1x40'
      - series: 'up{job="ringd", instance="b"}'
        values: '1x3 0x36'
      - series: 'ringd_gossip_members{job="ringd", instance="a", status="dead"}'
        values: '0x3 1x36'
      - series: 'ringd_partitions_without_quorum{job="ringd", instance="a"}'
        values: '0x40'
    alert_rule_test:
      - {eval_time: 2m, alertname: RingdDown}
      - eval_time: 4m
        alertname: RingdDown
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd, instance: b}
            exp_annotations:
              summary: b does not answer Prometheus
              runbook: runbook.md#node-is-down
      - eval_time: 4m
        alertname: RingdMemberDead
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd}
            exp_annotations:
              summary: "members of ringd marked dead: 1"
              runbook: runbook.md#node-is-down
      - {eval_time: 10m, alertname: RingdAllDown}
      - {eval_time: 10m, alertname: RingdQuorumLost}

  - name: the targets of one cluster vanish
    interval: 15s
    input_series:
      - series: 'up{job="ringd-a", instance="a"}'
        values: '1x3 stale'
      - series: 'up{job="ringd-b", instance="b"}'
        values: '1x40'
    alert_rule_test:
      - {eval_time: 2m, alertname: RingdNoTargets}
      - eval_time: 10m
        alertname: RingdNoTargets
        exp_alerts:
          - exp_labels: {severity: critical, job: ringd-a}
            exp_annotations:
              summary: Prometheus finds no node of ringd-a
              runbook: monitoring.md#prometheus-and-grafana

  - name: no cluster ever had a target
    interval: 15s
    input_series:
      - series: 'up{job="other", instance="a"}'
        values: '1x20'
    alert_rule_test:
      - eval_time: 3m
        alertname: RingdNoTargets
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Prometheus finds no node of any cluster
              runbook: monitoring.md#prometheus-and-grafana

  - name: all nodes of one cluster are down, those of another one are not
    interval: 15s
    input_series:
      - series: 'up{job="ringd-a", instance="a"}'
        values: '0x20'
      - series: 'up{job="ringd-a", instance="b"}'
        values: '0x20'
      - series: 'up{job="ringd-b", instance="c"}'
        values: '1x20'
      - series: 'up{job="other", instance="d"}'
        values: '0x20'
    alert_rule_test:
      - eval_time: 3m
        alertname: RingdAllDown
        exp_alerts:
          - exp_labels: {severity: critical, job: ringd-a}
            exp_annotations:
              summary: no node of ringd-a answers Prometheus
              runbook: runbook.md#quorum-lost-503

  - name: two of three nodes are cut off, so that keys stop; a short dip is no alert
    interval: 10s
    input_series:
      - series: 'ringd_partitions_without_quorum{job="ringd", instance="a"}'
        values: '0 256 0x10 256x10'
      - series: 'ringd_partitions_incomplete{job="ringd", instance="a"}'
        values: '256x100'
    alert_rule_test:
      - {eval_time: 1m, alertname: RingdQuorumLost}
      - eval_time: 3m
        alertname: RingdQuorumLost
        exp_alerts:
          - exp_labels: {severity: critical, job: ringd}
            exp_annotations:
              summary: 256 of 256 partitions of ringd cannot be read or written
              runbook: runbook.md#quorum-lost-503
      - {eval_time: 14m, alertname: RingdReplicaMissing}
      - eval_time: 16m
        alertname: RingdReplicaMissing
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd}
            exp_annotations:
              summary: "256 of 256 partitions of ringd lack a replica: one more failure can stop keys"
              runbook: runbook.md#node-is-down

  - name: one node is cut off, and the others keep their quorum
    interval: 15s
    input_series:
      - series: 'ringd_partitions_without_quorum{job="ringd", instance="a"}'
        values: '0x40'
      - series: 'ringd_partitions_without_quorum{job="ringd", instance="b"}'
        values: '0x3 256x36'
      - series: 'ringd_serving{job="ringd", instance="a"}'
        values: '1x40'
      - series: 'ringd_serving{job="ringd", instance="b"}'
        values: '1x40'
    alert_rule_test:
      - {eval_time: 5m, alertname: RingdQuorumLost}
      - eval_time: 5m
        alertname: RingdCutOff
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd, instance: b}
            exp_annotations:
              summary: "b reaches no quorum, although other nodes do: its clients are refused"
              runbook: runbook.md#network-cut

  - name: a disk fills up
    interval: 1m
    input_series:
      - series: 'ringd_storage_disk_free_bytes{job="ringd", instance="a"}'
        values: '5e9x5 1073741824x20'
      - series: 'ringd_storage_read_only{job="ringd", instance="a"}'
        values: '0x20 1x5'
    alert_rule_test:
      - {eval_time: 5m, alertname: RingdDiskNearlyFull}
      - eval_time: 17m
        alertname: RingdDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd, instance: a}
            exp_annotations:
              summary: a has 1GiB of free disk space
              runbook: runbook.md#disk-full
      - {eval_time: 20m, alertname: RingdReadOnly}
      - eval_time: 23m
        alertname: RingdReadOnly
        exp_alerts:
          - exp_labels: {severity: critical, job: ringd, instance: a}
            exp_annotations:
              summary: "a stores no writes: its disk is nearly full"
              runbook: runbook.md#disk-full

  - name: a disk is stuck
    interval: 1m
    input_series:
      - series: 'ringd_storage_stuck{job="ringd", instance="a"}'
        values: '0x5 1x5'
    alert_rule_test:
      - {eval_time: 5m, alertname: RingdDiskStuck}
      - eval_time: 6m
        alertname: RingdDiskStuck
        exp_alerts:
          - exp_labels: {severity: critical, job: ringd, instance: a}
            exp_annotations:
              summary: "a stores no writes: its disk is stuck"
              runbook: runbook.md#stuck-disk

  - name: a node founded a cluster of its own, and does not serve the old one
    interval: 1m
    input_series:
      - series: 'ringd_members{job="ringd", instance="a"}'
        values: '3x30'
      - series: 'ringd_members{job="ringd", instance="c"}'
        values: '3x5 1x25'
      - series: 'ringd_members{job="ringd-other", instance="d"}'
        values: '5x30'
      - series: 'ringd_serving{job="ringd", instance="c"}'
        values: '0x30'
    alert_rule_test:
      - {eval_time: 10m, alertname: RingdMembersDiffer}
      - eval_time: 25m
        alertname: RingdMembersDiffer
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd}
            exp_annotations:
              summary: the nodes of ringd disagree about the members
              runbook: runbook.md#split-brain
      - eval_time: 15m
        alertname: RingdNotServing
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd, instance: c}
            exp_annotations:
              summary: c joins, recovers, is drained or in standby
              runbook: runbook.md#node-does-not-join

  - name: slow disks, slow requests, refusals, pending hints
    interval: 15s
    input_series:
      - series: 'ringd_storage_log_sync_ms_total{job="ringd", instance="slow"}'
        values: '0+3000x100'
      - series: 'ringd_storage_log_syncs_total{job="ringd", instance="slow"}'
        values: '0+15x100'
      # an idle node syncs nothing: 0/0
      - series: 'ringd_storage_log_sync_ms_total{job="ringd", instance="idle"}'
        values: '7x100'
      - series: 'ringd_storage_log_syncs_total{job="ringd", instance="idle"}'
        values: '7x100'
      - series: 'ringd_http_request_duration_seconds_bucket{job="ringd", instance="slow", method="PUT", route="/api/v1/data/{key}", le="0.512"}'
        values: '0+90x100'
      - series: 'ringd_http_request_duration_seconds_bucket{job="ringd", instance="slow", method="PUT", route="/api/v1/data/{key}", le="1.0"}'
        values: '0+100x100'
      - series: 'ringd_http_request_duration_seconds_bucket{job="ringd", instance="slow", method="PUT", route="/api/v1/data/{key}", le="+Inf"}'
        values: '0+100x100'
      - series: 'ringd_admission_refusals_total{job="ringd", instance="slow"}'
        values: '0+30x100'
      - series: 'ringd_hints_owed{job="ringd", instance="idle"}'
        values: '2000x100'
    alert_rule_test:
      - eval_time: 20m
        alertname: RingdDiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd, instance: slow}
            exp_annotations:
              summary: a sync of the commit log of slow takes 200 ms
              runbook: runbook.md#slow-disk
      - eval_time: 20m
        alertname: RingdSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd, instance: slow}
            exp_annotations:
              summary: one of 100 reads and writes at slow takes more than 951.2ms
              runbook: runbook.md#slow-disk
      - eval_time: 20m
        alertname: RingdOverloaded
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd, instance: slow}
            exp_annotations:
              summary: slow refuses 2 requests per second with 429
              runbook: runbook.md#overloaded-429
      - eval_time: 20m
        alertname: RingdHintsPending
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd, instance: idle}
            exp_annotations:
              summary: 2000 hints pending at idle, for nodes that do not take them
              runbook: runbook.md#node-is-down

  - name: UDP
    interval: 1m
    input_series:
      - series: 'ringd_gossip_own_udp_blocked{job="ringd", instance="a"}'
        values: '1x10'
    alert_rule_test:
      - eval_time: 6m
        alertname: RingdUdpBlocked
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd, instance: a}
            exp_annotations:
              summary: UDP between a and other members is blocked
              runbook: runbook.md#udp-blocked

  - name: a certificate for 24 hours is renewed after 20, below a CA that ends in 31 days
    interval: 5m
    input_series:
      - series: 'ringd_chain_expiry_seconds{job="ringd", instance="a", file="tls.crt", subject="CN=node"}'
        values: '86400x239 158400x70'
      - series: 'ringd_chain_warning_seconds{job="ringd", instance="a", file="tls.crt", subject="CN=node"}'
        values: '64800x239 136800x70'
      - series: 'ringd_chain_expiry_seconds{job="ringd", instance="a", file="ca.crt", subject="CN=Ring"}'
        values: '2678400x310'
      - series: 'ringd_chain_warning_seconds{job="ringd", instance="a", file="ca.crt", subject="CN=Ring"}'
        values: '86400x310'
    alert_rule_test:
      - eval_time: 17h
        alertname: RingdCertificateExpires
      - eval_time: 19h
        alertname: RingdCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd, instance: a, file: tls.crt, subject: CN=node}
            exp_annotations:
              summary: the certificate CN=node in tls.crt of a expires at 1970-01-02 00:00:00 +0000 UTC
              runbook: access.md#replace-certificates-and-tokens
      - eval_time: 21h
        alertname: RingdCertificateExpires
      - eval_time: 25h
        alertname: RingdCertificateExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd, instance: a, file: ca.crt, subject: CN=Ring}
            exp_annotations:
              summary: the certificate CN=Ring in ca.crt of a expires at 1970-02-01 00:00:00 +0000 UTC
              runbook: access.md#replace-certificates-and-tokens

  - name: a token that two nodes report, until it is removed
    interval: 1m
    input_series:
      - series: 'ringd_token_expiry_seconds{job="ringd", instance="a", token="shop"}'
        values: '86400x5 stale'
      - series: 'ringd_token_expiry_seconds{job="ringd", instance="b", token="shop"}'
        values: '86400x5 stale'
    alert_rule_test:
      - eval_time: 1m
        alertname: RingdTokenExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd, token: shop}
            exp_annotations:
              summary: the token shop of ringd is valid until 1970-01-02 00:00:00 +0000 UTC
              runbook: access.md#replace-certificates-and-tokens
      - eval_time: 7m
        alertname: RingdTokenExpires

  - name: a config file with a typo, and one that is corrected at once
    interval: 1m
    input_series:
      - series: 'ringd_next_start_unsafe{job="ringd", instance="a"}'
        values: '1x10'
      - series: 'ringd_next_start_unsafe{job="ringd", instance="b"}'
        values: '0x4 1 1 0x4'
    alert_rule_test:
      - eval_time: 6m
        alertname: RingdNextStartUnsafe
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd, instance: a}
            exp_annotations:
              summary: a would not start correctly with the files on its disk
              runbook: runbook.md#a-node-would-not-start-again

  - name: a node returns with a revoked token
    interval: 1m
    input_series:
      - series: 'ringd_uniform_info{job="ringd", instance="a", setting="tokens", fingerprint="new"}'
        values: '1x30'
      - series: 'ringd_uniform_info{job="ringd", instance="b", setting="tokens", fingerprint="old"}'
        values: '1x15 stale'
      - series: 'ringd_uniform_info{job="ringd", instance="b", setting="tokens", fingerprint="new"}'
        values: '_x16 1x14'
      - series: 'ringd_uniform_info{job="ringd", instance="a", setting="gossip_keys", fingerprint="k"}'
        values: '1x30'
      - series: 'ringd_uniform_info{job="ringd-other", instance="c", setting="gossip_keys", fingerprint="l"}'
        values: '1x30'
    alert_rule_test:
      - {eval_time: 9m, alertname: RingdNodesDiffer}
      - eval_time: 11m
        alertname: RingdNodesDiffer
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd, setting: tokens}
            exp_annotations:
              summary: the nodes of ringd differ in tokens
              runbook: runbook.md#nodes-differ-in-tokens-or-settings
      - {eval_time: 18m, alertname: RingdNodesDiffer}

  - name: an upgrade that was interrupted
    interval: 4m
    input_series:
      - series: 'ringd_build_info{job="ringd", instance="a", version="1.2.0", commit="c2"}'
        values: '_ 1x50'
      - series: 'ringd_build_info{job="ringd", instance="a", version="1.1.0", commit="c1"}'
        values: '1 _x50'
      - series: 'ringd_build_info{job="ringd", instance="b", version="1.1.0", commit="c1"}'
        values: '1x50'
      - series: 'ringd_build_info{job="ringd-other", instance="c", version="1.1.0", commit="c1"}'
        values: '1x50'
    alert_rule_test:
      - eval_time: 1h
        alertname: RingdBuildsDiffer
        exp_alerts: []
      - eval_time: 3h
        alertname: RingdBuildsDiffer
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd}
            exp_annotations:
              summary: the nodes of ringd run 2 different programs
              runbook: upgrade.md#upgrade-a-cluster

  - name: a background job has panicked
    interval: 1m
    input_series:
      - series: 'ringd_job_failed{job="ringd", instance="a", name="hint_replay"}'
        values: '0 1x5'
      - series: 'ringd_job_failed{job="ringd", instance="a", name="expiry"}'
        values: '0x6'
    alert_rule_test:
      - eval_time: 3m
        alertname: RingdJobFailed
        exp_alerts:
          - exp_labels: {severity: critical, job: ringd, instance: a, name: hint_replay}
            exp_annotations:
              summary: a runs without hint_replay after a panic
              runbook: monitoring.md#background-jobs

  - name: one node works off many due keys, and another falls behind
    interval: 1m
    input_series:
      - series: 'ringd_expiry_lag_seconds{job="ringd", instance="a"}'
        values: '0+60x8 0x20'
      - series: 'ringd_expiry_lag_seconds{job="ringd", instance="b"}'
        values: '0+60x30'
    alert_rule_test:
      - eval_time: 8m
        alertname: RingdExpiryLate
      - eval_time: 15m
        alertname: RingdExpiryLate
        exp_alerts:
          - exp_labels: {severity: warning, job: ringd, instance: b}
            exp_annotations:
              summary: values on b have been due for 15m 0s, and have not expired
              runbook: runbook.md#keys-expire-late
