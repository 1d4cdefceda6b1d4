package observer

import "github.com/cilium/ebpf"

const (
	// minEventRingSize has room for 30,000 events.
	minEventRingSize = 4 << 20
	// dumpRingSize has room for 3,800 entries. A chunk has 512 and the rest of the last chain.
	dumpRingSize = 512 << 10
)

// sizeRings sets the sizes of the rings, which the kernel allocates whole. memory is in bytes.
//
// IPVS keeps a closed connection for two minutes, so a machine's memory bounds its rate of
// connections. The ring of events therefore gets a 1024th of the memory, rounded up to a power of
// two, and at most what the object declares.
func sizeRings(spec *ebpf.CollectionSpec, memory uint64) {
	spec.Maps["listed"].MaxEntries = dumpRingSize
	events := spec.Maps["events"]
	for uint64(events.MaxEntries/2) >= max(memory/1024, minEventRingSize) {
		events.MaxEntries /= 2
	}
}
