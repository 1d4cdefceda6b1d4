// Package admin reaches all directors through the control socket of one. The command
// line and the web console use it.
//
// What must hold: a director that does not answer is named, and hides no other's answer.
package admin
