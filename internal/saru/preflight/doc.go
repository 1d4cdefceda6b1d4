// Package preflight checks whether a share can start on this machine. The daemon uses
// CheckKernel and RecordMissingPrerequisites. 'saru check' uses Inspect, which also tests
// the LAN, covers syncd and checkd, and lists what the firewall must let through.
//
// What must hold:
//
//   - No check leaves anything behind in the kernel.
//   - A fault that may pass by itself is reported by config.NotReadyf. A missing kernel
//     feature that needs another configuration is reported by config.Invalidf.
//
// # Packages below
//
//	firewall  the ports and rules that the daemons need; 'saru check --firewall'
package preflight
