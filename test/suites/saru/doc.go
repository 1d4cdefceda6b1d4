// Package saru groups the tests of saru clusters by subject:
//
//	commands  status, health, events, explain and report
//	datapath  backends, the fast path, NAT and kept connections
//	fitness   directors that are alive but fail their clients
//	host      firewalls, bridges, init systems and repairs of kernel state
//	install   saru init, saru check and the guides of the releases
//	lease     the lease's bound, failovers, planned moves and quorum
//	modes     modes flood, forward and spread
//	programs  notify programs, resource scripts and trackers
//	reload    reload, push, rekey and restarts of a share
//	routed    mode routed and floating addresses
//	single    mode single
//
// They build on test/lib/sarulab. A test beside an older release stands with its subject. The tests of
// flags, help and output are in cmd/saru.
package saru
