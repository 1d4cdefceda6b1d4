# Alert rules for Prometheus. They need the jobs and labels of prometheus.yml.
# "critical" means that clients are affected now.
groups:
  - name: saru
    rules:
      - alert: SaruDaemonDown
        expr: up{job=~"saru|syncd|checkd"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} on {{ $labels.instance }} does not answer; see 'systemctl status {{ $labels.job }}'"

      - alert: SaruClusterDown
        expr: max by (cluster) (up{job="saru"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No director of {{ $labels.cluster }} answers"

      # A director that misses the others cannot know whether they serve, so it reports only 1.
      - alert: SaruClientsNotServed
        expr: >-
          min by (cluster, rank) (saru_health{job!="witness"}) == 2
          or min by (cluster, rank) (saru_problem{job!="witness", kind="clients_unassigned"})
          and sum by (cluster, rank) (saru_share_buckets) < max by (cluster, rank) (saru_share_buckets_all)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "All directors of {{ $labels.cluster }} report unserved clients; see 'saru status --all'"

      # Every reason for which 'saru health' is not 0. Drains and freezes are planned, and have
      # slower alerts below.
      - alert: SaruUnhealthy
        expr: max by (cluster, kind, director) (saru_problem{kind!~"director_drained|frozen"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} has the problem {{ $labels.kind }} {{ $labels.director }}; 'saru status' has the cause and the remedy"

      - alert: SaruBucketsWithTwoAcceptors
        expr: sum by (cluster, rank) (saru_share_buckets) > max by (cluster, rank) (saru_share_buckets_all)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Directors of {{ $labels.cluster }} serve the same buckets; look for a split of the LAN"

      # Drains, restarts and failbacks are moves too.
      - alert: SaruVirtualIPMoved
        expr: max by (cluster, share, address) (increase(saru_moves_total{job!="witness"}[5m])) > 0
        labels: {severity: info}
        annotations:
          summary: "Clients of {{ $labels.address }} have moved to another director; 'saru events' says why"

      # increase() extrapolates, so two failovers can give a little more than 2.
      - alert: SaruVirtualIPKeepsMoving
        expr: max by (cluster, share, address) (increase(saru_failovers_total{job!="witness"}[1h])) > 2.5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.address }} has failed over three times or more in an hour; see 'saru events --since 1h'"

      - alert: SaruMemberDown
        expr: min by (cluster, member) (saru_member_up) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} is not heard by all directors; see 'saru status --all'"

      - alert: SaruNotReady
        expr: saru_state{state="ready"} == 0 unless ignoring (state) saru_state{state="draining"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready; 'saru status' says why"

      - alert: SaruStillDrained
        expr: saru_state{state="draining"} == 1
        for: 4h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been drained for hours; run 'saru undrain'"

      - alert: SaruStillFrozen
        expr: max by (cluster) (saru_frozen) == 1
        for: 4h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} has been frozen for hours; run 'saru unfreeze'"

      - alert: SaruClientsFail
        expr: max by (cluster, director) (saru_clients_fail) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Clients get nothing through {{ $labels.director }}; 'saru status' names possible causes"

      - alert: SaruFenced
        expr: increase(saru_protocol_total{event="Fences"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} had to close its share; 'saru events' says why"

      - alert: SaruSplitHealed
        expr: increase(saru_protocol_total{event="Conflicts"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} and another director had the same buckets open; see 'saru events'"

      - alert: SaruLateTicks
        expr: saru_worst_tick_seconds > saru_lease_seconds / 2 and changes(saru_worst_tick_seconds[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} stalled for over half its lease; give it more CPU time or a longer lease"

      - alert: SaruLANFault
        expr: saru_lan_troubles > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a warning; 'saru status' names it"

      - alert: SaruAddressConflict
        expr: increase(saru_stranger_claims_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Another host claims a virtual IP; 'saru status' on {{ $labels.instance }} names it"

      - alert: SaruFilterFlushed
        expr: increase(saru_filter_resets_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Another program changed saru's nftables table on {{ $labels.instance }}"

      - alert: SaruFragmentsDropped
        expr: increase(saru_excess_fragment_packets_total[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops fragments; raise share.fragments if they come from clients"

      - alert: SaruStaleARP
        expr: increase(saru_own_mac_packets_total[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A router has a stale ARP entry; 'saru status' on {{ $labels.instance }} names it"

      - alert: SaruNotifyFails
        expr: saru_notify_faults > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A program of [notify] fails on {{ $labels.instance }}; 'saru status' has its error"

  - name: syncd
    rules:
      - alert: SyncdNotMirroring
        expr: syncd_synced == 0 or syncd_degraded == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A failover to or from {{ $labels.instance }} would lose connections; 'syncd status' says why"

      - alert: SyncdPeerMissing
        expr: (sum without (peer) (syncd_peer_up) or syncd_synced * 0) + 1 < on (cluster) group_left count by (cluster) (syncd_synced)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not hear every syncd that runs; check keys and firewalls"

      - alert: SyncdTablesDiffer
        expr: syncd_peer_digest_equal == 0 or syncd_peer_missing_datagrams > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} and {{ $labels.peer }} hold different connections; run 'syncd resync'"

      - alert: SyncdServicesDiffer
        expr: syncd_peer_drift > 0 or syncd_held_connections > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has other real servers than its peers; 'syncd status' lists them"

      - alert: SyncdKernelDrops
        expr: increase(syncd_kernel_drops_total[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps losing records on the way to or from its kernel"

      - alert: SyncdMirrorFull
        expr: (syncd_mirror_connections + syncd_mirror_tombstones) / syncd_mirror_limit > 0.9 or increase(syncd_shed_total[10m]) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The mirror of {{ $labels.instance }} is full or nearly full; raise kernel.limit"

      - alert: SyncdAuditFails
        expr: increase(syncd_audit_cut_short_total[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot read its kernel's table; see last_error in 'syncd status --json'"

      - alert: SyncdDeferIneffective
        expr: syncd_defer_in_effect == 0 or rate(syncd_defer_late_total[5m]) > 0.1 * rate(syncd_defer_held_total[5m])
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} forwards first packets before a peer has the connection; see 'syncd status'"

      - alert: SyncdRestarts
        expr: max by (cluster, peer) (increase(syncd_peer_restarts_total[1h])) > 3
        labels: {severity: warning}
        annotations:
          summary: "syncd on {{ $labels.peer }} keeps restarting; see its log"

      - alert: SyncdTemplateConflicts
        expr: increase(syncd_template_conflicts_left_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot resolve all conflicts over persistent clients; compare the directors' services"

  - name: checkd
    rules:
      - alert: CheckdServiceDown
        expr: max by (cluster, service) (checkd_service_up) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service }} has too few real servers; see 'checkd status'"

      - alert: CheckdServerDown
        expr: max by (cluster, server) (checkd_server_down) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.server }} fails its checks; see 'checkd explain {{ $labels.server }}'"

      # Above 5,000 real servers, checkd exports only their totals.
      - alert: CheckdServersDown
        expr: max by (cluster) (checkd_servers{state="down"}) > 0 unless on (cluster) checkd_server_down
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} real servers of {{ $labels.cluster }} fail their checks; see 'checkd status'"

      - alert: CheckdProblems
        expr: checkd_problems > 0 or checkd_blind == 1 or checkd_config_ok == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "checkd on {{ $labels.instance }} needs attention; see 'checkd status'"

      - alert: CheckdTableChanged
        expr: increase(checkd_kernel_repairs_total[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Another program keeps changing IPVS on {{ $labels.instance }}; stop the old health checker"
