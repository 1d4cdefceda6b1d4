// Package gossip finds the cluster's members and carries their metadata, with
// hashicorp/memberlist.
//
// What must hold:
//
//   - Gossip grants no lease. Only heartbeats do.
//   - A member that vanishes without leaving is contacted again, so partitions heal.
//   - Pings are rare only while heartbeats show that all members live (pacer.go).
//   - The newest metadata wins. It is sent again if memberlist may have lost it.
//   - Hosts without the key get bounded time and memory (network.go).
package gossip
