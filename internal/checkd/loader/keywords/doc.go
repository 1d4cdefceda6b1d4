// Package keywords has the table of all keywords of keepalived.conf, ha.cf and haresources, and
// says what becomes of each one in a conversion. The readers of these files take their notes
// from it, and docs/keywords.md is made from it.
//
// What must hold: a keyword is harmless only if leaving it out changes neither who has an
// address, nor when, nor what clients, neighbours or operators see. A note says what differs and
// what to do, and has a condition if the statement can be without effect.
package keywords
