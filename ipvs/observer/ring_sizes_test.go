package observer

import "testing"

func TestEventRingShrinksOnlyOnSmallMachines(t *testing.T) {
	full := loadSpec(t).Maps["events"].MaxEntries
	for memoryMiB, want := range map[uint64]uint32{256: 4 << 20, 4096: 4 << 20, 7800: 8 << 20, 8193: 16 << 20, 15_000: 16 << 20, 1 << 24: full} {
		spec := loadSpec(t)
		sizeRings(spec, memoryMiB<<20)
		if got := spec.Maps["events"].MaxEntries; got != want {
			t.Errorf("with %d MiB the ring has %d bytes, want %d", memoryMiB, got, want)
		}
	}
}
