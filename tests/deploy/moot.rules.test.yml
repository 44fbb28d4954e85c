rule_files: [../../deploy/prometheus/moot.rules.yml]
evaluation_interval: 1m

tests:
  - name: nothing is wrong
    interval: 1m
    input_series:
      - {series: 'up{job="moot",instance="a"}', values: "1x30"}
      - {series: 'moot_members{job="moot",instance="a",status="alive"}', values: "3x30"}
      - {series: 'moot_members{job="moot",instance="b",status="alive"}', values: "3x30"}
      - {series: 'moot_members{job="moot",instance="a",status="failed"}', values: "0x30"}
      - {series: 'moot_gossip_probes_total{job="moot",instance="a"}', values: "0+60x30"}
      - {series: 'moot_gossip_failed_probes_total{job="moot",instance="a"}', values: "0+1x30"}
      - {series: 'moot_health_score{job="moot",instance="a"}', values: "0x30"}
      - {series: 'moot_log_lines_total{job="moot",instance="a",level="error"}', values: "0x30"}
      - {series: 'moot_http_faults_total{job="moot",instance="a"}', values: "0x30"}
    promql_expr_test:
      - {expr: 'count(ALERTS) or vector(0)', eval_time: 30m, exp_samples: [{labels: "{}", value: 0}]}

  - name: one agent sees another as failed, the other is not scraped
    interval: 1m
    input_series:
      - {series: 'up{job="moot",instance="a"}', values: "1x30"}
      - {series: 'up{job="moot",instance="b"}', values: "1x5 0x25"}
      - {series: 'moot_members{job="moot",instance="a",status="alive"}', values: "2x5 1x25"}
      - {series: 'moot_members{job="moot",instance="a",status="failed"}', values: "0x5 1x25"}
    alert_rule_test:
      - eval_time: 6m
        alertname: MootAgentDown
      - eval_time: 20m
        alertname: MootAgentDown
        exp_alerts:
          - exp_labels: {severity: critical, job: moot, instance: b}
            exp_annotations:
              summary: b does not answer
              description: The agent is down, Prometheus cannot reach its HTTP API, or prometheus_metrics is not set.
      - eval_time: 20m
        alertname: MootMemberFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: moot}
            exp_annotations:
              summary: "Failed members: 1"
              description: "`moot members` lists them. Restart them. If one is gone for good, mark it as left with `moot force-leave NAME`."

  - name: two halves of a pool
    interval: 1m
    input_series:
      - {series: 'moot_members{job="moot",instance="a",status="alive"}', values: "5x5 3x25"}
      - {series: 'moot_members{job="moot",instance="b",status="alive"}', values: "5x5 2x25"}
      - {series: 'moot_gossip_probes_total{job="moot",instance="a"}', values: "0+60x30"}
      - {series: 'moot_gossip_failed_probes_total{job="moot",instance="a"}', values: "0+30x30"}
    alert_rule_test:
      - eval_time: 20m
        alertname: MootViewsDiffer
        exp_alerts:
          - exp_labels: {severity: critical, job: moot}
            exp_annotations:
              summary: The agents' counts of live members differ by 1
              description: The pool is partitioned, or an agent never joined. Compare `moot members` on both sides.
      - eval_time: 20m
        alertname: MootProbesUnanswered
        exp_alerts:
          - exp_labels: {severity: warning, job: moot, instance: a}
            exp_annotations:
              summary: a gets no answer to 50% of its probes
              description: If the other agents are healthy, check this agent's network link.
