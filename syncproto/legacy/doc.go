// Package legacy speaks the kernel's own sync protocol on a network, so that
// directors that still run `ipvsadm --start-daemon` or keepalived's
// lvs_sync_daemon can be replaced one at a time.
//
// What must hold:
//
//   - That network has no key, so its input is hostile. Records are decoded as the
//     kernel would, and at most MaxRecordRate a second are delivered. Every drop is counted
//     by its reason. The caller decides a record's effect.
//   - A syncd's record is never taken for a legacy director's, so records cannot loop.
//     It has a flag that kernels neither set nor read (net/netfilter/ipvs/ip_vs_sync.c
//     takes only IP_VS_CONN_F_BACKUP_MASK), and other syncds drop it.
//   - An interface that vanishes, or loses the group, is joined again when it
//     is back; meanwhile nothing ends.
//
// The codec is package kernelsync.
package legacy
