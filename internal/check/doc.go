// Package check groups the parts of health checks that health/checker shares with other packages.
//
//	checkspec   whether a check uses TCP, and where its secrets go
//	clientpath  checks a real server with the packets that IPVS would send for a client
//	shortage    tells a shortage on the director from a failure of the server
package check
