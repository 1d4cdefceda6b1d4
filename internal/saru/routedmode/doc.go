// Package routedmode implements mode routed. Routers divide the packets, and syncd lets any director
// forward any of them. So the mode has no filter and no LAN, and only says how fit this director is.
//
//	mode.go     opens, runs and closes the parts
//	route.go    gathers the facts, and keeps the routes in line with them
//	anycast.go  withholds the addresses that have no real server
//	drain.go    'saru drain', and the drain before a stop
//	probe.go    the director's tests of its own services
//	observe.go  one round of those tests: listeners and probes
//	judge.go    which of their failures cost the route; no I/O
//	syncd.go    syncd's state, its end, and the connections before a route begins
//	status.go   the status, the report, and the warnings about packets
//	events.go   the events of all directors' routes
//	fit.go      GET /fit
//	explain.go  'saru explain'
//
// These packages belong to it:
//
//	advertise  decides on the route, and sets the addresses that a routing daemon exports
//	balancer   takes the health checks of a load balancer in front of the directors
package routedmode
