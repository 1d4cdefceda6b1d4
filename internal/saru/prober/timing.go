package prober

import (
	"time"

	"saru/internal/saru/settings"
)

const (
	// lookEvery is how often the cluster is looked at, and the reports are judged.
	lookEvery = 500 * time.Millisecond
	// lookSoon takes its place while a verdict on this director is near.
	lookSoon = 100 * time.Millisecond
	// lookJitter is by how much two looks may be closer than their rounds.
	lookJitter = 10 * time.Millisecond
	// diagnoseEvery is how often causes are looked for while probes fail.
	diagnoseEvery = 2 * time.Second
	// maxProbers bounds the addresses that are remembered as directors'.
	maxProbers = 64
	// heldFor is for how many seconds a director must have had a bucket that probes are
	// sent into, at least.
	heldFor = 2
	// settledFor is for how many seconds a director must have had a bucket that it is
	// sent a Touch in: before that it may be silent to it (see settings.ResetDelayAfterMove).
	settledFor = int(settings.ResetDelayAfterMove/time.Second) + 1
)
