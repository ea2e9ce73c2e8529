groups:
  - name: consensus
    rules:
      - alert: NodeDown
        expr: up{job="consensus"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          runbook: docs/operating.md#a-node-is-dead
      - alert: PeerUnreachable
        expr: consensus_peer_up == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} receives no messages from node {{ $labels.peer }}"
          runbook: docs/operating.md#a-node-is-dead
      - alert: NoLeader
        expr: consensus_has_leader == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} knows no leader of {{ $labels.group }}"
          runbook: docs/operating.md#a-node-is-dead
      - alert: NotReady
        expr: consensus_ready == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot serve; /readyz says why"
          runbook: docs/monitoring.md#doctor
      - alert: ClocksApart
        expr: abs(consensus_peer_clock_offset_seconds) > 5
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The clocks of {{ $labels.instance }} and node {{ $labels.peer }} differ by more than 5 s"
          runbook: docs/failures.md#clocks
      - alert: IdempotencyKeysFilling
        expr: >-
          consensus_idempotency_keys_forecast > consensus_idempotency_keys_max
          or consensus_idempotency_keys >= consensus_idempotency_keys_max
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.group }} will refuse new idempotency keys: lower idempotency_key_lifetime, or raise idempotency_keys_max"
          runbook: docs/idempotency.md#lifetime-and-capacity
      - alert: PeerLags
        expr: consensus_peer_lag_entries > 1000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.peer }} is behind in {{ $labels.group }}"
          runbook: docs/monitoring.md#doctor
      - alert: DiskFull
        expr: consensus_disk_full == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          runbook: docs/operating.md#a-disk-is-full
      - alert: SlowFsync
        expr: histogram_quantile(0.99, rate(consensus_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} takes more than 100 ms to sync"
          runbook: docs/monitoring.md#doctor
      - alert: Overloaded
        expr: rate(consensus_calls_shed_total[1m]) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $labels.kind }}s that it cannot serve in time"
          runbook: docs/failures.md#metrics-and-alerts
      - alert: TransactionInDoubt
        expr: consensus_in_doubt_age_seconds > 10 or consensus_participant_in_doubt > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A transaction holds locks on {{ $labels.instance }}; run `tx list`"
          runbook: docs/transactions.md
      - alert: ParticipantDown
        expr: consensus_participant_up == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot use {{ $labels.participant }}; `doctor` says why"
          runbook: docs/postgres.md#while-the-database-is-down
      - alert: SagaStuck
        expr: consensus_sagas_stuck > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A saga of {{ $labels.group }} needs an operator"
          runbook: docs/sagas.md
      - alert: SagaFailing
        expr: consensus_saga_attempts_max > 20
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A saga of {{ $labels.group }} keeps repeating a request; `saga list` finds it, and `saga show` says why"
          runbook: docs/sagas.md#failures
      - alert: RunStuck
        expr: consensus_runs_stuck > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A run of the workflow {{ $labels.group }} needs an operator or a corrected release"
          runbook: docs/workflows.md#stuck-runs
      - alert: RunsHeld
        expr: consensus_runs_held > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Runs of the workflow {{ $labels.group }} have not been released after a restore"
          runbook: docs/workflows.md#after-a-restore
      - alert: StateDiverged
        expr: consensus_divergence == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The state of {{ $labels.group }} on {{ $labels.instance }} differs from others"
          runbook: docs/failures.md#repairing-replicas-that-differ
      - alert: ReplicaStopped
        expr: consensus_stopped == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has stopped serving {{ $labels.group }}; `doctor` says why"
          runbook: docs/operating.md#a-release-goes-wrong
      - alert: CallBlocksReplica
        # A node ends such a call within a minute by ending itself, so one sample must suffice.
        expr: max_over_time(consensus_blocked_by_call[5m]) == 1
        labels: { severity: warning }
        annotations:
          summary: "A command or query of {{ $labels.group }} has blocked or ended {{ $labels.instance }}"
          runbook: docs/failures.md#a-replica-hangs
      - alert: CallQuarantined
        expr: max by (job, group) (consensus_quarantined_calls) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.group }} rejects a call that has ended or blocked nodes; run `quarantine list`"
          runbook: docs/failures.md#a-call-is-quarantined
      - alert: CertificateExpiring
        expr: consensus_certificate_expiry_days < 30
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within 30 days"
          runbook: docs/operating.md#renew-certificates
      - alert: PublicCertificateExpiring
        expr: consensus_public_certificate_expiry_days < 7
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The public certificate of {{ $labels.instance }} expires within 7 days"
          runbook: docs/public-routes.md#with-tls
      - alert: ReloadFailed
        expr: consensus_reload_failed == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot use its changed certificates or access list"
          runbook: docs/tls.md#certificates
      - alert: TimersLate
        expr: consensus_timer_overdue_seconds > 5
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.group }} fires its timers late, or is suspended until you run `resume`"
          runbook: docs/effects.md#operating
      - alert: LogTimeAhead
        expr: consensus_log_time_ahead_seconds > 60 and consensus_log_time_slowdown_ratio > 0.01
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the timers of {{ $labels.group }} are slow, because its time is ahead of the clocks"
          runbook: docs/failures.md#after-the-clocks-were-ahead
      - alert: MessagesWaiting
        expr: consensus_outbox_age_seconds > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.group }} cannot deliver its messages; run `outbox list`"
          runbook: docs/effects.md#operating
      - alert: DeadLetters
        expr: consensus_dead_letters > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.group }} has refused messages"
          runbook: docs/effects.md#operating
      - alert: RegionsLackReplicas
        expr: max by (job, group) (consensus_regions_under_replicated) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} regions of {{ $labels.group }} lack replicas"
          runbook: docs/sharding.md#operating
      - alert: RegionsFillNode
        expr: consensus_region_bytes / (consensus_region_capacity_bytes > 0) > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has little room for regions: add a node"
          runbook: docs/sharding.md#operating
      - alert: PlacementPaused
        expr: max by (job) (consensus_placement_paused) == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Placement is paused, so no region is repaired; run `regions resume`"
          runbook: docs/sharding.md#operating
      - alert: BackupOverdue
        # A node that was down has missed some backups, so one node with a young one suffices.
        expr: >-
          max by (job, namespace, cluster, exported_cluster) (consensus_node_info and on (job, namespace, instance) consensus_backup_age_max_seconds)
          unless on (job, namespace, cluster, exported_cluster)
          (consensus_node_info and on (job, namespace, instance) (consensus_backup_age_seconds <= consensus_backup_age_max_seconds))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.cluster }} has no recent backup; run `doctor`"
          runbook: docs/backup.md#monitoring
