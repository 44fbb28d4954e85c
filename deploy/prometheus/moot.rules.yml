# Alerts about a pool of moot agents. The thresholds assume a LAN; docs/guides/monitoring.md explains the metrics.
groups:
  - name: moot-pool
    rules:
      - alert: MootAgentDown
        expr: up{job="moot"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: The agent is down, Prometheus cannot reach its HTTP API, or prometheus_metrics is not set.

      - alert: MootMemberFailed
        expr: max by (job) (moot_members{status="failed"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Failed members: {{ $value }}"
          description: >-
            `moot members` lists them. Restart them. If one is gone for good, mark it as left with `moot force-leave NAME`.

      - alert: MootViewsDiffer
        expr: max by (job) (moot_members{status="alive"}) - min by (job) (moot_members{status="alive"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The agents' counts of live members differ by {{ $value }}
          description: The pool is partitioned, or an agent never joined. Compare `moot members` on both sides.

      - alert: MootMembersFlap
        expr: sum by (job, instance) (increase(moot_member_flaps_total[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saw members flap {{ $value | humanize }} times in 15 minutes"
          description: "`moot view` counts the flaps of each member. Look for an overloaded host or a lossy link."

      - alert: MootProbesUnanswered
        expr: >-
          sum by (job, instance) (rate(moot_gossip_failed_probes_total[5m]))
          / sum by (job, instance) (rate(moot_gossip_probes_total[5m])) > 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gets no answer to {{ $value | humanizePercentage }} of its probes"
          description: If the other agents are healthy, check this agent's network link.

      - alert: MootUnhealthy
        expr: moot_health_score > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is unhealthy, with a health score of {{ $value }}"
          description: The agent is short of CPU or is losing packets, so it detects failures more slowly.

      - alert: MootQueueDeep
        expr: max by (job, instance, queue) (moot_queue_length) >= 128
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} messages are waiting in the {{ $labels.queue }} queue of {{ $labels.instance }}"
          description: Messages arrive faster than gossip can spread them. Find the source of the events or queries.

      - alert: MootJunk
        expr: sum by (job, instance, kind) (increase(moot_gossip_refused_messages_total[10m])) > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is discarding invalid messages: {{ $labels.kind }}"
          description: >-
            If the kind is `no-key`, `decrypt` or `label`, the sender uses a different key or label.
            The log has its address.

      - alert: MootMergeRefused
        expr: increase(moot_gossip_refused_merges_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses to merge with another pool"
          description: An agent from a different pool tried to join. The log names it and gives the reason.

  - name: moot-agent
    rules:
      - alert: MootInternalErrors
        expr: increase(moot_http_faults_total[15m]) > 0 or increase(moot_log_lines_total{level="error"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has errors in its log"
          description: A healthy agent logs no errors. Read the ERROR lines.

      - alert: MootEventsLost
        expr: increase(moot_lost_events_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} dropped pool events"
          description: Part of the agent could not keep up, so some event handlers may not have run.

      - alert: MootFewDescriptors
        expr: process_open_fds{job="moot"} / process_max_fds{job="moot"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          description: Raise LimitNOFILE, or find the client that is holding connections open.
