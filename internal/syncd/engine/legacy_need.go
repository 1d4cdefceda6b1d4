package engine

import (
	"errors"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"time"

	"saru/internal/syncd/source"
)

// legacyNeedPollInterval is how often the bridge decides whether its link must be open.
const legacyNeedPollInterval = 500 * time.Millisecond

// isLinkNeeded decides when the kernel's protocol, which has no key, is spoken.
//
//	open ── every listed director runs syncd ──▶ closed ◀──────────────────────────────────┐
//	                                               └─ a listed director's syncd is ──▶ open while
//	                                                  gone, and a virtual IP is here   both hold
//	                                                  after saru's stop
//
// The second opening is the way back to keepalived. A silent peer alone opens nothing, because
// whoever can forge the protocol may be able to silence a peer too.
func (b *LegacyBridge) isLinkNeeded() bool {
	e := b.engine
	hasSaru := e.hasSaruSocket()
	b.hasSeenSaru = b.hasSeenSaru || hasSaru
	if !e.hearsAllListedPeers() {
		wasSaruStopped := b.hasSeenSaru && !hasSaru
		return !b.hasMigrated || e.synced.Load() && wasSaruStopped && holdsVirtualIP(e.services.Load())
	}
	if !b.hasMigrated {
		b.hasMigrated = true
		if err := b.mark.Set(); err != nil {
			b.log.Warn("cannot store that legacy sync is closed, so each start opens it until all directors are heard; remove [legacy]", "err", err)
		}
	}
	return false
}

// holdsVirtualIP reports whether a service's address is on an interface that can carry VRRP. On lo
// and on dummy interfaces, which have no multicast, such addresses stay for good.
func holdsVirtualIP(services *source.Services) bool {
	if services == nil {
		return false
	}
	held := map[netip.Addr]bool{}
	// After an error the link stays closed, and the next poll tries again.
	interfaces, _ := net.Interfaces()
	for _, link := range interfaces {
		if link.Flags&net.FlagMulticast == 0 {
			continue
		}
		addrs, _ := link.Addrs()
		for _, addr := range addrs {
			prefix, _ := netip.ParsePrefix(addr.String())
			held[prefix.Addr()] = prefix.IsValid()
		}
	}
	for target := range services.Targets {
		if held[target.Virtual.Addr()] {
			return true
		}
	}
	return false
}

// hearsAllListedPeers is false without a list, as with multicast.
func (e *Engine) hearsAllListedPeers() bool {
	// This comes first, because findUnheardPeers finds none before the engine is synced.
	if !e.synced.Load() {
		return false
	}
	unheard, _ := e.findUnheardPeers(e.listPeers())
	return e.hasListedPeers() && len(unheard) == 0
}

func (e *Engine) hasListedPeers() bool {
	listed := e.listedPeers.Load()
	return listed != nil && len(*listed) > 0
}

// hasSaruSocket is also true after a crash of saru, because only a stop removes the socket.
func (e *Engine) hasSaruSocket() bool {
	_, err := os.Lstat(e.saruSocket)
	return !errors.Is(err, fs.ErrNotExist)
}

// speaksLegacy reports whether there may be directors that use the kernel's protocol.
func (e *Engine) speaksLegacy() bool { return e.legacyBridge != nil && e.legacyBridge.isOpen.Load() }
