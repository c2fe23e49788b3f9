# Rules for Prometheus (rule_files): when somebody should look, and at what. They are named in docs/modules.md.
groups:
  - name: mycorrizal
    rules:
      - alert: MycorrizalNotReady
        expr: mycorrizal_ready == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not serve"
          description: "Its log, and `pulse status` there, say why."
      - alert: MycorrizalNoLeader
        expr: mycorrizal_leader_known == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} knows of no leader"
          description: "Most voters have to be there: `pulse members` shows who is."
      - alert: MycorrizalNobodyServes
        expr: max by (septum) (mycorrizal_septum_hyphae_without_primary) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Nobody serves {{ $value }} hyphae of {{ $labels.septum }}"
          description: "`pulse why {{ $labels.septum }} KEY` says what is missing."
      - alert: MycorrizalFewCopies
        expr: max by (septum) (mycorrizal_septum_hyphae_under_replicated) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} hyphae of {{ $labels.septum }} have too few copies"
          description: "A node is missing, or a disk is full: `pulse doctor`."
      - alert: MycorrizalStoreBehind
        expr: mycorrizal_store_behind_ms > 300000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "What {{ $labels.instance }} wrote is not in the object store for {{ $value }} ms"
          description: "`pulse doctor` says whether the store refuses it."
      - alert: MycorrizalLoopLate
        expr: mycorrizal_slow == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is late, and others lead instead"
          description: "Something takes the machine's processor, or a policy or handler does not return."
      - alert: MycorrizalLeaseLost
        expr: increase(mycorrizal_lease_lost_total[15m]) > 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} lost its lease {{ $value }} times"
          description: "The machine stands still, or its network is cut off now and then."
      - alert: MycorrizalCertificateEnds
        expr: 0 < mycorrizal_certificate_expires_seconds < time() + 14 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} ends within two weeks"
          description: "Write a new one into its folder: it is taken within ten seconds."
      - alert: MycorrizalWorkflowBroken
        expr: mycorrizal_workflow_broken == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.workflow }} is broken on {{ $labels.instance }}"
          description: "`pulse workflow show {{ $labels.workflow }}` says why."
      - alert: MycorrizalRecordsFail
        expr: increase(mycorrizal_workflow_records_failed_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} records of {{ $labels.workflow }} failed"
          description: "`pulse failed reasons` says why; they are kept, and can be sent again."
      - alert: MycorrizalDeadLetters
        expr: increase(mycorrizal_stream_dead_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} messages failed too often"
          description: "`pulse dlq list STREAM` shows them."
      - alert: MycorrizalMessagesMissed
        expr: increase(mycorrizal_dropped_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A subscriber on {{ $labels.instance }} missed {{ $value }} messages"
          description: "Its handler is too slow: `pulse topics` shows which."
