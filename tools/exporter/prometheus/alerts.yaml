# SPDX-License-Identifier: GPL-2.0-only
# Prometheus alert rules for conclave-exporter. The first rule expects the job name "conclave".
groups:
  - name: conclave
    rules:
      - alert: ConclaveExporterDown
        expr: up{job="conclave"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The node or its exporter does not answer.

      # A successful failover fails critical checks for a few seconds.
      - alert: ConclaveHealthCritical
        expr: conclave_health_check{severity="critical"} == 1
        for: 1m
        annotations:
          summary: "{{ $labels.name }} fails; run cman_tool health."

      - alert: ConclaveHealthWarning
        expr: conclave_health_check{severity="warning"} == 1
        for: 5m
        annotations:
          summary: "{{ $labels.name }} fails; run cman_tool health."

      # Every member reports the same fencing.
      - alert: ConclaveNodeFenced
        expr: time() - max without (instance) (conclave_fence_last_timestamp_seconds) < 900
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} was fenced; run cman_tool timeline."

      - alert: ConclaveLinkSlow
        expr: >
          histogram_quantile(0.99, rate(conclave_link_round_trip_seconds_bucket[5m]))
          > ignoring (peer, link) group_left conclave_detection_seconds / 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Link {{ $labels.link }} to {{ $labels.peer }} is slow.

      # Exclude the lockspaces of programs that wait on purpose, as in a leader election.
      - alert: ConclaveLockWaitLong
        expr: conclave_dlm_oldest_wait_seconds > 120
        labels: {severity: warning}
        annotations:
          summary: A request in {{ $labels.lockspace }} is stuck; run dlm_tool blockers.
