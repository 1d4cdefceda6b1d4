// Package failover measures how soon another director serves when one loses power. It compares
// saru with keepalived. Each cluster has its own LAN of namespaces, and all run on the same
// machine at the same time.
//
//	client --- switch --- d1
//	              \------ d2
//
// The client sends numbered datagrams to the virtual address all the time. A power cut takes
// the director's link away, then kills its processes. The failover lasts from the cut until
// another director accepts a datagram of one of the victim's flows, by the kernel's timestamp.
//
// What must hold: only one cluster is cut at a time, and it is cut again only when it serves
// as before. A datagram that two directors accept is reported.
//
// routed.go measures mode routed instead, behind a router: see package routed.
package failover
