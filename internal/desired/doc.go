// Package desired maintains the state that a daemon has put into the kernel.
//
// Other programs change the same kernel: a network restart deletes interfaces, a script
// removes an address, a reload sets sysctls. So each piece of a daemon's kernel state is an
// Object. A Reconciler compares each Object with the kernel whenever the kernel reports a change of
// the network. It repairs differences, and reports those that remain as broken. It also compares once
// a second what can change without a report: sysctls, BPF links, IPVS and nftables.
//
// Other tasks that read the network share the Reconciler's reports, through Subscribe and IsOutdated.
//
// The cost of a comparison does not depend on the machine's number of interfaces.
package desired
