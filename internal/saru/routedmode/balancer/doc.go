// Package balancer serves a balancer in front of routed directors, which checks GET /fit.
//
//	listener.go  takes the checks that come to the virtual addresses, as Google's do
//	checks.go    tells how long a balancer may still take the director for fit; no I/O
package balancer
