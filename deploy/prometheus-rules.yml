# Alerting rules for one cluster. List this file under rule_files in prometheus.yml.
groups:
  - name: weft
    rules:
      # An alert that fires goes on while its object's state is unknown, and across a change of the leader.
      - alert: WeftProblem
        expr: |
          max without (instance) (weft_problem == 1)
          or
          max without (alertname, alertstate) (ALERTS{alertname="WeftProblem", alertstate="firing"})
            and on (kind, name) (max_over_time(weft_problem[1m]) == 1 or weft_problem_cause{severity="unknown"})
          or
          max without (alertname, alertstate) (ALERTS{alertname="WeftProblem", alertstate="firing"})
            unless on () weft_problems
        for: 1m
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.name }} has a problem: see weft top"
      - alert: WeftNoLeader
        expr: absent(weft_raft_is_leader == 1)
        for: 1m
        annotations:
          summary: "No manager reports that it leads the cluster"
      - alert: WeftNodeCutOff
        expr: weft_session_up == 0 and weft_cluster_member == 1
        for: 2m
        annotations:
          summary: "{{ $labels.instance }} reaches no manager"
      - alert: WeftNetworkIncomplete
        expr: weft_errors > 0 or weft_troubled_sandboxes > 0
        for: 5m
        annotations:
          summary: "Run weft doctor on {{ $labels.instance }}"
      - alert: WeftDiskLow
        expr: weft_disk_free_bytes{directory="state"} / weft_disk_size_bytes < 0.05
        for: 5m
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full"
      - alert: WeftManagerWithoutVote
        expr: weft_raft_voters_refused > 0 or weft_raft_managers_without_vote > 0 or weft_raft_joint == 1
        for: 5m
        annotations:
          summary: "Run weft doctor on {{ $labels.instance }}"
      - alert: WeftAddressesLow
        expr: max by (network, subnet) (weft_addresses_used / weft_addresses_usable) > 0.9
        for: 5m
        annotations:
          summary: "Network {{ $labels.network }} is running out of addresses"
      - alert: WeftNodeCertificateExpires
        expr: max by (hostname) (weft_node_certificate_expiry_timestamp_seconds) - time() < 3600
        for: 5m
        annotations:
          summary: "{{ $labels.hostname }} has not renewed its certificate"
