package ownership

import (
	"net/netip"
	"sync/atomic"
)

// An addrFilter notes the last bytes of some addresses, and forgets none. It tells most clients
// from the directors without a lock or a lookup. It is safe for concurrent use.
type addrFilter struct{ hasLastByte [256]atomic.Bool }

func (f *addrFilter) add(addrs []netip.Addr) {
	for _, a := range addrs {
		f.hasLastByte[a.As16()[15]].Store(true)
	}
}

// mayContain returns false only if a was never added.
func (f *addrFilter) mayContain(a netip.Addr) bool { return f.hasLastByte[a.As16()[15]].Load() }
