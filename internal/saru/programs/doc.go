// Package programs groups the parts that run the operator's programs.
//
//	notify  runs the scripts and resources of [notify] at changes, and sends mail
//	track   runs the trackers of [[track]], and turns their results into faults
package programs
