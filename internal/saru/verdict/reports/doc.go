// Package reports exchanges the directors' reports, from which each director decides the verdict.
// Gossip carries only a report's digest. A director fetches the report itself when the digest changes.
package reports
