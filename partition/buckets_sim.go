//go:build sim

package partition

// MaxBuckets is small in builds for long simulations. Simulated clusters have at most 64
// buckets, and sets of 4,096 buckets would take most of a simulation's time.
const MaxBuckets = 64
