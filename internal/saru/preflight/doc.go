// Package preflight checks whether a share can start on this machine. The daemon
// uses Possible and Inspect. 'saru check' uses Check, which also tests the LAN.
//
// What must hold:
//
//   - No check leaves anything behind in the kernel.
//   - A fault that waiting may cure is a config.NotReadyf. A missing kernel feature
//     that needs another configuration is a config.Invalidf.
package preflight
