package ipvs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/internal/kernel/sysctl"
)

const (
	// tunMTU fits a message of MaxRecords records, the most that the master counts
	// correctly.
	tunMTU = 9300
	// tunQueueLen is the interface's queue length, in datagrams. Overflows are counted
	// as tx_dropped.
	tunQueueLen = 10000
)

// tunAddr is the address that the master thread sends from. It is link-local,
// so no router forwards it, and global in scope, as the thread demands.
var tunAddr = netip.MustParseAddr("169.254.81.48")

// openTUN attaches to the TUN interface name, and creates it unless a crash left
// it. It reports bad input if another process is attached.
func openTUN(name string) (_ *os.File, err error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, config.NotReadyf("interface %q: /dev/net/tun: %v; load the tun module, and run as root", name, err)
	}
	defer func() {
		if err != nil {
			unix.Close(fd)
		}
	}()
	req, err := unix.NewIfreq(name)
	if err != nil {
		return nil, config.Invalidf("interface %q: not an interface name of at most 15 bytes", name)
	}
	req.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	err = unix.IoctlIfreq(fd, unix.TUNSETIFF, req)
	switch {
	case errors.Is(err, unix.EBUSY):
		return nil, config.Invalidf("interface %q: another syncd has it; stop that one first", name)
	case errors.Is(err, unix.EINVAL):
		return nil, config.Invalidf("interface %q: exists and is not a TUN interface; remove it or choose another name", name)
	case err != nil:
		return nil, fmt.Errorf("attach to the TUN interface %q: %w", name, err)
	}
	if err := unix.IoctlSetInt(fd, unix.TUNSETPERSIST, 1); err != nil {
		return nil, fmt.Errorf("keep the TUN interface %q: %w", name, err)
	}
	if err := unix.SetNonblock(fd, true); err != nil {
		return nil, fmt.Errorf("TUN interface %q: %w", name, err)
	}
	return os.NewFile(uintptr(fd), "/dev/net/tun"), nil
}

// removeTUN clears the interface's persistence and closes f, which removes the
// interface.
func removeTUN(f *os.File) error {
	raw, err := f.SyscallConn()
	if err == nil {
		cerr := raw.Control(func(fd uintptr) { err = unix.IoctlSetInt(int(fd), unix.TUNSETPERSIST, 0) })
		err = errors.Join(err, cerr)
	}
	// The interface was already deleted.
	if errors.Is(err, unix.EBADFD) {
		err = nil
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("remove the TUN interface: %w", err)
	}
	return nil
}

// nameOfTUN returns the name of the interface that f is attached to, or "" if that was
// deleted.
func nameOfTUN(f *os.File) (name string) {
	if raw, err := f.SyscallConn(); err == nil {
		// Control fails for a closed file, which has no interface.
		_ = raw.Control(func(fd uintptr) {
			var req unix.Ifreq
			if unix.IoctlIfreq(int(fd), unix.TUNGETIFF, &req) == nil {
				name = req.Name()
			}
		})
	}
	return name
}

// setupTUN gives the interface its address and brings it up; repeating it
// changes nothing.
func setupTUN(name string) error {
	if err := sysctl.Write("net/ipv6/conf/"+name+"/disable_ipv6", "1"); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("interface %q without IPv6: %w", name, err)
	}
	link, err := netlink.LinkByName(name)
	if err != nil {
		return fmt.Errorf("interface %q: %w", name, err)
	}
	if err := netlink.LinkSetMTU(link, tunMTU); err != nil {
		return fmt.Errorf("interface %q: set MTU %d: %w", name, tunMTU, err)
	}
	if err := netlink.LinkSetTxQLen(link, tunQueueLen); err != nil {
		return fmt.Errorf("interface %q: set queue %d: %w", name, tunQueueLen, err)
	}
	addr := &netlink.Addr{IPNet: &net.IPNet{IP: tunAddr.AsSlice(), Mask: net.CIDRMask(32, 32)}}
	if err := netlink.AddrReplace(link, addr); err != nil {
		return fmt.Errorf("interface %q: add address %v: %w", name, tunAddr, err)
	}
	if err := netlink.LinkSetUp(link); err != nil {
		return fmt.Errorf("interface %q: bring up: %w", name, err)
	}
	return nil
}

// udpPayload returns the UDP payload of an IPv4 packet from the address from to the group and
// port to (RFC 791 section 3.1, RFC 768). It reports false for any other packet, such as the
// IGMP reports that the interface also gets.
func udpPayload(p []byte, from netip.Addr, to netip.AddrPort) ([]byte, bool) {
	const udpHeader = 8
	if len(p) < 20 || p[0]>>4 != 4 {
		return nil, false
	}
	head, total := int(p[0]&15)*4, int(binary.BigEndian.Uint16(p[2:]))
	if head < 20 || total > len(p) || total < head+udpHeader {
		return nil, false
	}
	if fragment := binary.BigEndian.Uint16(p[6:])&0x3fff != 0; fragment || p[9] != unix.IPPROTO_UDP {
		return nil, false
	}
	if [4]byte(p[12:16]) != from.As4() || [4]byte(p[16:20]) != to.Addr().As4() {
		return nil, false
	}
	udp := p[head:total]
	size := int(binary.BigEndian.Uint16(udp[4:]))
	if binary.BigEndian.Uint16(udp[2:]) != to.Port() || size < udpHeader || size > len(udp) {
		return nil, false
	}
	return udp[udpHeader:size], true
}
