//go:build !sim

package partition

// MaxBuckets is the largest number of buckets that a share can have. The number must be a
// power of two.
const MaxBuckets = 4096
