// Package api defines the requests and answers of saru's control socket, and renders the
// answers as text, as a health check and as metrics. The daemon fills the answers in. The
// command line and the web console use Client to reach all directors through the control
// socket of one.
//
// What must hold:
//
//   - Released JSON fields and metric names stay.
//   - Text, health and metrics come from the same Status, so they agree.
//   - The daemon decides the verdict. Only released.go makes one, for daemons that send none.
//   - Nothing here asks the kernel, and only Client asks the daemon.
//   - A director that does not answer is named, and does not hide the other answers.
//
// # Packages below
//
//	remote  carries a request to another director
package api
