// Package cli has what the daemons' programs have in common: the flags, the commands "run",
// "status" and "version", the log, dropping capabilities, and the exit after an error.
//
// What must hold: an error is one line on standard error that names the remedy, and bad input
// ends with exit status 2 before anything was changed.
//
//	command.go       the root command, the flags, signals and the exit status
//	help.go          the help, its groups of commands, and shell completion
//	mistakes.go      errors for wrong commands, arguments and flags, with suggestions
//	query.go         commands that ask a daemon: status, --watch, events
//	terminal.go      redrawing a screen, and the progress line
//	log.go           the log on a terminal, in syslog or in the journal
//	log_queue.go     the queue that keeps logging from blocking
//	capabilities.go  dropping capabilities
//	version.go       the program's version, from the file VERSION
package cli
