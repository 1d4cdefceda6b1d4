// Package proxy measures the requests a second that HAProxy serves on saru's directors, as a
// multiple of a keepalived pair's. Each cluster has its own LAN of namespaces. All clusters run at
// once, and their loads take turns.
//
//	wrk --- switch --- d1, d2 …   HAProxy, which ends TLS
//	           \------ nginx
//
// All directors share this machine's processors, so each gets the same small budget of processor
// time, in place of a machine of its own. docs/internals/benchmarks.md has the method.
//
// What must hold: a load with an error gives no number, and no cgroup or namespace outlasts Run.
package proxy
