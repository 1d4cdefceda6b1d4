package bpf

import (
	"errors"
	"strings"
	"testing"

	"saru/partition/nft"
	"saru/test/need"
)

// A kernel either runs the program, or is refused in words that help an operator.
func TestProbeRefusesInPlainWords(t *testing.T) {
	need.Kernel(t, need.CountedClock)
	need.EveryKernel(t)
	err := Probe(Options{})
	if err == nil {
		return
	}
	if text := err.Error(); !errors.Is(err, nft.ErrNotSupported) || strings.Contains(text, "MEMLOCK") || strings.Contains(text, "load program") {
		t.Error(err)
	}
}
