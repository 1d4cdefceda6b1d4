// Package firewall lists what a director's firewall must let through, and writes that list as
// rules for the usual firewalls. It changes no firewall, and has no I/O.
//
//	Director ──Openings──> []Opening ─┬─ Summarize ──> the last lines of 'saru check'
//	                                  └─ Render ─────> nft, iptables, firewalld or ufw
//
// What must hold:
//
//   - Only needs.go knows the daemons, and only the renderers know the firewalls.
//   - The daemons' ports are open only to the nodes that the configuration names. Where it names
//     none, they are open to the network in which the nodes must be.
//   - Packets of IPVS are accepted before a rule can drop them as invalid. IPVS sees one direction
//     only, or bypasses connection tracking, and after a failover it starts in mid-connection.
//   - A client's first packet passes the operator's bans before it is accepted.
//   - The rules go into the firewall that drops. With nftables an accept in another table would
//     not overrule that drop.
//   - Applying the rules again does no harm. What a firewall cannot express becomes a comment that
//     begins with "TO DO".
package firewall
