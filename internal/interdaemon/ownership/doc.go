// Package ownership carries saru's report to the local syncd: the buckets that this
// director serves. syncd then knows each connection's owner, and need not assume that
// it is the last sender.
//
// What must hold: an uncertain owner is reported as unknown. That applies before saru's first
// report, after its end or MaxReportAge without a report, to addresses outside the share, and to
// entries whose bucket cannot be computed. It also applies while a bucket moves and for SettleTime
// afterwards, since two directors serve its flows then.
//
// The connections of a routed share never have an owner. That an address is routed does not
// expire with the report (routed.go).
package ownership
