// Package kerneltest simulates IPVS's connection table, with its faults on request.
// It does no I/O, so it works in virtual time.
package kerneltest
