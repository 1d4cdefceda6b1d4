//go:build !race

package need

const hasRaceDetector = false
