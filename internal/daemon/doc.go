// Package daemon groups what saru, syncd and checkd all need in order to run as programs.
//
//	checklist  collects and prints the findings of the command "check"
//	cli        flags, common commands, the log, the version and the exit status
//	control    the control socket, its client, and the HTTP server
//	eventlog   the recent events
//	filewatch  says whether a daemon could start again with the files on disk
//	gossip     finds the cluster's nodes, and carries messages between them
//	heap       gives the memory of the start back to the kernel
//	mail       composes mail, and sends it by SMTP
//	metrics    serves metrics to Prometheus
//	older      works with the programs of earlier releases
//	program    runs the operator's programs
package daemon
