// Package desired maintains the state that a daemon has put into the kernel.
//
// Other programs change the same kernel: a network restart deletes interfaces, a script
// removes an address, a reload sets sysctls. So each piece of a daemon's kernel state is an
// Object. A Reconciler compares each Object with the kernel once a second, and whenever a link
// or an address changes. It repairs differences, and reports those that remain as broken.
//
// The cost of a comparison does not depend on the machine's number of interfaces.
package desired
