// Package clients probes the other directors as a client would, and gives up this
// director's share when their probes find it at fault. Package probe has the rules,
// and package prober sends the packets.
//
// What must hold:
//
//   - A director reduces only its own share.
//
//   - A probe counts only if its bucket stayed with the probed director.
//
//   - A probe leaves no persistence template in IPVS.
//
//   - Known causes explain a fault. They never decide one.
//
//     note each director's buckets         monitor.go   sample
//     pick a service and a source port     way.go       question
//     send the probes, read the answers    monitor.go   try
//     exchange results by gossip           monitor.go   exchange
//     or in frames, where gossip fails   courier.go   exchange
//     judge every director                 monitor.go   judge
//     change this director's share         monitor.go   give
package clients
