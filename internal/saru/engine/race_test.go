//go:build race

package engine

// raceDetector says that the race detector is on, which allocates.
const raceDetector = true
