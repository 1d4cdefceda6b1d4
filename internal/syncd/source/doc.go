// Package source gives syncd one view of IPVS, whatever the source. A source is a
// [Kernel] that takes injections, and it reports connections to a [Mirror].
//
//	kernel.go     the interfaces between a source and the engine
//	switch.go     picks the source, and changes it as sources come and go
//	tap*.go       the kernel's own sync threads, and /proc
//	module*.go    the module ip_vs_user_sync
//	bpf*.go       BPF programs, beside a tap that only injects
//	feed.go       events of the module and BPF, and the repair after their loss
//	services.go   the IPVS configuration, for all sources
//	templates.go  templates' keys in the kernel and in the mirror; a connection's template
//	ports.go      the real server's port by which the backup thread binds an entry
//	protocols.go  the kernel's states, timeouts and names
//
// A new source needs a file that implements Kernel, a constant like [NameAuto] that
// package settings accepts, and its cases in switch.go.
//
// # What must hold
//
//   - A source reports local packets and expiries, never its own injections.
//   - A switch loses no connection: the new source captures first, and then the
//     kernel's table is compared with the mirror.
//   - An error of Inject or Delete asks for a retry. Permanent refusals are counted.
//   - A source names what it cannot report in Stats.Limitations.
//   - The Mirror decides which state is newer. No source knows versions or peers.
package source
