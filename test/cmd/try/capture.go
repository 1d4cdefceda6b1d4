package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"

	"saru/test/lib/lab"
)

// These are offsets in an Ethernet frame with IPv4 and TCP. The client sends no IP options.
const (
	sourceMACOffset     = 6
	sourceAddressOffset = 14 + 12
	sourcePortOffset    = 14 + 20
	capturedLength      = sourcePortOffset + 2
)

// captureForwarding tells l which director forwards each open connection to the real server r.
// Under direct routing only the source MAC of the frames shows that.
func (s *site) captureForwarding(ctx context.Context, r *lab.Node, l *ledger) error {
	var socket *os.File
	if err := r.Do(func() (err error) { socket, err = openCapture(s.Clients[0].Addr); return err }); err != nil {
		return fmt.Errorf("capture on %v: %w", r, err)
	}
	defer socket.Close()
	defer context.AfterFunc(ctx, func() { socket.Close() })()
	for frame := make([]byte, capturedLength); ; {
		if _, err := socket.Read(frame); err != nil {
			return fmt.Errorf("capture on %v: %w", r, err)
		}
		// After a power cut the switch floods the frames for the dead director, also those that the master hands on.
		if !bytes.HasPrefix(frame, r.MAC) {
			continue
		}
		for _, d := range s.Directors {
			if bytes.HasPrefix(frame[sourceMACOffset:], d.MAC) {
				l.recordDirector(binary.BigEndian.Uint16(frame[sourcePortOffset:]), d.Name)
			}
		}
	}
}

// openCapture returns a packet socket that receives the frames of the client's open connections.
func openCapture(client netip.Addr) (*os.File, error) {
	ipv4 := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_IP))
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, int(ipv4))
	if err != nil {
		return nil, err
	}
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: sourceAddressOffset},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: binary.BigEndian.Uint32(client.AsSlice()), Jf: 3},
		{Code: unix.BPF_LD | unix.BPF_H | unix.BPF_ABS, K: sourcePortOffset},
		{Code: unix.BPF_JMP | unix.BPF_JGE | unix.BPF_K, K: firstOpenPort, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: capturedLength},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if err := unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &program); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), "capture"), nil
}
