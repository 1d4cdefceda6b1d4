// Package foreign finds the directors of cluster.join that run with another key, cluster.name
// or share.id, and keeps a starting director from serving beside them.
//
//	gossip.Identify ─┐
//	                 ├─► survey ─► startRule ─► Engine.HoldFirstJoin
//	lan.Probe ───────┘      └────► faults ────► Engine.SetFault
//
// Nothing that a foreign director sends can be authenticated, so these rules must hold:
//
//   - A director counts as foreign only if it answers a TCP connection to its address in
//     cluster.join. Packets with a forged source cannot do that.
//   - Only a director that has not yet joined, and has no verified peer, is kept out. The engine
//     enforces that. So nothing here closes a share or delays a failover.
//   - A director stays out without a limit only while the foreign cluster shows itself, and another
//     host answers for a virtual address. Such a host can take the clients anyway.
package foreign
