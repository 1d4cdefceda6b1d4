// Package fastpath runs the programs of internal/kernel/fastpath for a share. It keeps them attached to
// the right interfaces, tells them of the services, and explains why they cannot work.
package fastpath
