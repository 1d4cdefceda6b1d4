// Package api holds the requests and answers of syncd's control socket, and shows
// them as text and as metrics. The engine fills them in.
//
// # What must hold
//
//   - Released JSON fields and metrics keep their names and meanings.
//   - Every number in [Status] is also a metric.
//   - Connections print as in ipvsadm -Lnc. Bytes that a client chose are escaped.
//   - Without clients, tracing costs one atomic read.
//   - A slow trace client never delays the engine. It loses events, and learns how many.
//   - The number of trace clients and their buffers are bounded.
package api
