package track

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"time"

	"saru/internal/saru/settings"
)

// checkConnect passes if a TCP port accepts a connection. A network stands for this director's
// addresses in it. One of them suffices, because the owner has virtual addresses there too.
func checkConnect(ctx context.Context, t *settings.Tracker) result {
	addrs, err := listAddrsToConnect(t.Hosts)
	if err != nil {
		return result{detail: err.Error()}
	}
	r := result{detail: fmt.Sprintf("this director has no address in %v", t.Hosts), remedy: "correct the network, or add the address"}
	for i, addr := range addrs {
		target := netip.AddrPortFrom(addr, t.Port).String()
		// A silent address must leave time for the others.
		var dialer net.Dialer
		if deadline, ok := ctx.Deadline(); ok {
			dialer.Timeout = time.Until(deadline) / time.Duration(len(addrs)-i)
		}
		conn, err := dialer.DialContext(ctx, "tcp", target)
		if err == nil {
			conn.Close()
			return result{passed: true, detail: target + " accepts connections"}
		}
		if errno, ok := errors.AsType[syscall.Errno](err); ok {
			err = errno
		}
		r = result{detail: fmt.Sprintf("%s: %v", target, err), remedy: "start the server, and let it listen there"}
	}
	return r
}

func listAddrsToConnect(hosts netip.Prefix) (all []netip.Addr, _ error) {
	if hosts.IsSingleIP() {
		return []netip.Addr{hosts.Addr()}, nil
	}
	own, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("listing this director's addresses: %w", err)
	}
	for _, a := range own {
		if p, err := netip.ParsePrefix(a.String()); err == nil && hosts.Contains(p.Addr()) {
			all = append(all, p.Addr())
		}
	}
	return all, nil
}
