# SPDX-License-Identifier: GPL-2.0-only
# For `promtool test rules`: each alert is silent at one time and fires at another.
rule_files: [../prometheus/alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - series: up{job="conclave"}
        values: 1 0 0 0
      - series: up{job="other"}
        values: 0 0 0 0
    alert_rule_test:
      - {alertname: ConclaveExporterDown, eval_time: 2m, exp_alerts: []}
      - alertname: ConclaveExporterDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: conclave, severity: critical}
            exp_annotations: {summary: The node or its exporter does not answer.}

  - interval: 1m
    input_series:
      - series: conclave_health_check{name="INQUORATE",severity="critical"}
        values: 0 1 0 1 1
    alert_rule_test:
      - {alertname: ConclaveHealthCritical, eval_time: 3m, exp_alerts: []}
      - alertname: ConclaveHealthCritical
        eval_time: 4m
        exp_alerts:
          - exp_labels: {name: INQUORATE, severity: critical}
            exp_annotations: {summary: INQUORATE fails; run cman_tool health.}

  - interval: 1m
    input_series:
      - series: conclave_health_check{name="LINK_DOWN",severity="warning"}
        values: 0 1+0x6
    alert_rule_test:
      - {alertname: ConclaveHealthWarning, eval_time: 5m, exp_alerts: []}
      - alertname: ConclaveHealthWarning
        eval_time: 6m
        exp_alerts:
          - exp_labels: {name: LINK_DOWN, severity: warning}
            exp_annotations: {summary: LINK_DOWN fails; run cman_tool health.}

  - interval: 1m
    input_series:
      - series: conclave_fence_last_timestamp_seconds{instance="n1",node="n3"}
        values: _ 50+0x20
      - series: conclave_fence_last_timestamp_seconds{instance="n2",node="n3"}
        values: _ 50+0x20
    alert_rule_test:
      - {alertname: ConclaveNodeFenced, eval_time: 16m, exp_alerts: []}
      - alertname: ConclaveNodeFenced
        eval_time: 1m
        exp_alerts:
          - exp_labels: {node: n3, severity: warning}
            exp_annotations: {summary: n3 was fenced; run cman_tool timeline.}

  - interval: 1m
    input_series:
      - series: conclave_link_round_trip_seconds_bucket{peer="n2",link="1",le="0.1"}
        values: 0+100x15 1590+90x15
      - series: conclave_link_round_trip_seconds_bucket{peer="n2",link="1",le="0.25"}
        values: 0+100x31
      - series: conclave_link_round_trip_seconds_bucket{peer="n2",link="1",le="+Inf"}
        values: 0+100x31
      - series: conclave_detection_seconds
        values: 1+0x31
    alert_rule_test:
      - {alertname: ConclaveLinkSlow, eval_time: 20m, exp_alerts: []}
      - alertname: ConclaveLinkSlow
        eval_time: 30m
        exp_alerts:
          - exp_labels: {peer: n2, link: "1", severity: warning}
            exp_annotations: {summary: Link 1 to n2 is slow.}

  - interval: 1m
    input_series:
      - series: conclave_dlm_oldest_wait_seconds{lockspace="web"}
        values: 0+60x3
    alert_rule_test:
      - {alertname: ConclaveLockWaitLong, eval_time: 2m, exp_alerts: []}
      - alertname: ConclaveLockWaitLong
        eval_time: 3m
        exp_alerts:
          - exp_labels: {lockspace: web, severity: warning}
            exp_annotations: {summary: A request in web is stuck; run dlm_tool blockers.}
