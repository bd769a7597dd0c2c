# Alert rules for Prometheus, for a job named synod. `.ci/scenarios BUILD alerts` causes the fault for each of them.
groups:
  - name: synod
    interval: 10s
    rules:
      - alert: SynodMemberDown
        expr: up{job="synod"} == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          action: Read its log, and start it. If its disk is lost, see docs/members.md.
      # Members that are down report no cluster, so its name comes from what they reported within the last day.
      - alert: SynodNoQuorum
        expr: >-
          max by (cluster) (synod_primary) == 0
          or max by (cluster) (synod_has_quorum and synod_primary == 1) == 0
          or max by (cluster) (last_over_time(synod_build_info[1d]) and on (job, instance) up{job="synod"} == 0)
          unless on (cluster) synod_primary
          or sum(up{job="synod"}) == 0 unless on () last_over_time(synod_build_info[1d])
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ or $labels.cluster `The cluster` }} has no primary with a quorum, and serves no clients."
          action: Start the members that `synod status` names. If most disks are lost, see docs/recovery.md.
      - alert: SynodStateDiffers
        expr: synod_state_differs == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.member }} has another state than the other leaders."
          action: Read "A member has another state" in docs/recovery.md.
      - alert: SynodRefusesWrites
        expr: max by (cluster, name) (synod_finding{about=~"writes|store"}) == 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} refuses writes ({{ $labels.name }})."
          action: Run `synod status`, which says why.
      - alert: SynodNoProgress
        expr: max by (cluster, member) (synod_finding{about=~"behind|primary|waits"}) == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} runs, but does not follow the cluster."
          action: Run `synod status`, which says why.
      - alert: SynodMemberDegraded
        expr: synod_finding{about=~"snapshots|state", state="degraded"} == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} keeps failing at snapshots or digests."
          action: Its log has the error. See whether its disk is full.
      - alert: SynodApplicationDown
        expr: max by (cluster, name) (synod_finding{about="application", state=~"down|inconsistent"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "The application of {{ $labels.cluster }} reports {{ $labels.name }}."
          action: Run `synod status`, which has the application's words.
      - alert: SynodApplicationDegraded
        expr: max by (cluster, name) (synod_finding{about="application", state="degraded"}) == 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The application of {{ $labels.cluster }} reports {{ $labels.name }}."
          action: Run `synod status`, which has the application's words.
      - alert: SynodClocksDiffer
        expr: max by (cluster) (synod_clock_offset_seconds) >= 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The clocks of {{ $labels.cluster }} differ by {{ $value }} s."
          action: See whether NTP runs on the machines that `synod status` names.
      - alert: SynodPeerSilent
        expr: min by (cluster, peer) (synod_peer_up) == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "Members get no answers from {{ $labels.peer }}."
          action: If it runs, check its UDP ports, and compare `synod auth list` on the machines.
      - alert: SynodStalled
        expr: synod_last_turn_age_seconds > 10
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.role }} of {{ $labels.member }} hangs, in a write to its disk or in the state machine."
          action: Look for errors of the disk in the system's log.
      - alert: SynodManyElections
        expr: sum by (cluster) (increase(synod_elections_total[10m])) > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} keeps changing its primary."
          action: Look for pauses of the machines and for lost datagrams. If they are normal, raise `election`.
      - alert: SynodSlowDisk
        expr: >-
          histogram_quantile(0.5, rate(synod_sync_seconds_bucket[1m])) > 0.1
          and increase(synod_sync_seconds_count[1m]) > 5
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "Most syncs of {{ $labels.member }} take more than 100 ms."
          action: See whether other programs use the disk, and whether the system's log has errors.
      - alert: SynodDiskFilling
        expr: synod_disk_free_bytes < 256e6 + 3 * max without (role) (synod_store_bytes) or synod_disk_free_bytes < 256e6
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} may lack room for its next snapshot."
          action: Make room on the disk. Delete nothing in the data directory.
      - alert: SynodStoreFilling
        expr: synod_store_bytes > 0.8 * synod_store_limit_bytes
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "The store of {{ $labels.member }} is more than 80 % full."
          action: Delete keys, or raise `store` under [limits] if the machines have the memory.
      - alert: SynodWrongKey
        expr: rate(synod_dropped_total{reason="unauthenticated"}[1m]) > 1
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} gets datagrams without a valid key."
          action: Its log names the sender. Give it the current keys, or block it.
      - alert: SynodKeyExpires
        expr: min by (cluster) (synod_key_expiry_timestamp_seconds) - time() < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A key of {{ $labels.cluster }} expires within a week."
          action: Find it with `synod auth list`, and replace it with `synod auth rotate NAME`.
