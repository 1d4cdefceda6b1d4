// Package verdict decides whether the cluster is healthy. It has no I/O and no clock.
package verdict
