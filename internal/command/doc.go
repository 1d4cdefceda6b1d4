// Package command groups the operator's commands that are more than a request to one daemon. They may
// import the daemons' packages, and no daemon imports them.
//
//	bgpconf  the configuration of a routing daemon for mode routed
//	console  'saru web'
//	push     'saru push'
//	rekey    'saru rekey'
//	reload   'saru reload'
//	report   'saru report'
//	setup    'saru init', and its conversions of other programs' files
//	ssh      runs saru on the other directors
package command
