package sarulab

import (
	"errors"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"
)

// ClaimAddress sends an ARP announcement that addr is at mac.
func ClaimAddress(addr netip.Addr, mac net.HardwareAddr) error {
	return SendFrame(ARPAnnouncement(addr, mac))
}

// ARPAnnouncement returns a broadcast ARP announcement (RFC 5227 section 2.3).
func ARPAnnouncement(addr netip.Addr, mac net.HardwareAddr) []byte {
	frame := append(net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}, mac...)
	frame = append(frame, "\x08\x06\x00\x01\x08\x00\x06\x04\x00\x01"...)
	frame = append(frame, mac...)
	frame = append(frame, addr.AsSlice()...)
	frame = append(frame, make([]byte, 6)...)
	return append(frame, addr.AsSlice()...)
}

// SharedMAC is the default shared MAC of the first share.
var SharedMAC = net.HardwareAddr{0x02, 0x00, 0x5e, 0x00, 0x01, 0x01}

// SendFrameFrom sends one frame with the given source MAC to a MAC that nobody has.
func SendFrameFrom(mac net.HardwareAddr) error {
	frame := append(net.HardwareAddr{2, 0, 0, 0, 0, 9}, mac...)
	frame = append(frame, 0x88, 0xb6) // local experimental 2 (IEEE Std 802)
	return SendFrame(append(frame, make([]byte, 46)...))
}

// SendFrame sends an Ethernet frame out of eth0.
func SendFrame(frame []byte) error { return SendFrames(frame, 1) }

// SendFrames sends the same frame many times.
func SendFrames(frame []byte, count int) error {
	ifi, err := net.InterfaceByName("eth0")
	if err != nil {
		return err
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	for range count {
		err = errors.Join(err, unix.Sendto(fd, frame, 0, &unix.SockaddrLinklayer{Ifindex: ifi.Index, Halen: 6}))
	}
	return err
}

// ARPWithSharedMAC matches what libvirt's filter no-arp-mac-spoofing drops.
const ARPWithSharedMAC = "arp saddr ether 02:00:5e:00:01:01"
