package main

import (
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"saru/internal/saru/api"
	"saru/test/need"
)

// holdConnections opens connections from a host to an echo server on each director. The function
// that it returns checks that all of them still work.
func (l *lab) holdConnections(host netns.NsHandle, vip string) (check func()) {
	l.Helper()
	var serving sync.WaitGroup
	l.Cleanup(serving.Wait)
	for _, n := range l.nodes {
		var ln net.Listener
		l.must(inNamespace(n.ns, func() (err error) {
			ln, err = net.Listen("tcp", ":7")
			return err
		}))
		l.Cleanup(func() { ln.Close() })
		serving.Go(func() {
			for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
				l.Cleanup(func() { c.Close() })
				serving.Go(func() { _, _ = io.Copy(c, c) })
			}
		})
	}
	var conns []net.Conn
	for range 16 {
		l.must(inNamespace(host, func() error {
			c, err := net.DialTimeout("tcp", net.JoinHostPort(vip, "7"), pace.timeout)
			if err == nil {
				l.Cleanup(func() { c.Close() })
				conns = append(conns, c)
			}
			return err
		}))
	}
	check = func() {
		l.Helper()
		for _, c := range conns {
			l.must(c.SetDeadline(time.Now().Add(pace.timeout)))
			_, err := c.Write([]byte{1})
			l.must(err)
			_, err = c.Read(make([]byte, 1))
			l.must(err)
		}
	}
	check()
	return check
}

func TestInterfaceThatLostItsAddressesNoLongerClosesShare(t *testing.T) {
	need.Target(t, "test-modes")
	need.Long(t)
	t.Parallel()
	const farAddresses = ", '10.9.6.1/24 dev eth1', '2001:db8:6::1/64 dev eth1'"
	l := newRouterLab(t, "")
	d1 := l.nodes[0]
	reloadAll := func(old, text string) {
		l.editConfig(old, text)
		for _, n := range l.nodes {
			n.signal(syscall.SIGHUP)
		}
	}
	l.startEach()
	l.checkOwner(d1)
	checkConnections := l.holdConnections(l.near, vip4)
	reloadAll(farAddresses, "")
	for _, n := range l.nodes {
		n.awaitNoTrace(farVIP4+"/", farVIP6+"/")
		l.run(n.ns, "ip link set eth1 down")
	}
	l.awaitHealthEverywhere(0)
	l.checkStaysHealthy(3 * time.Second)
	checkConnections()

	// The addresses wait for their interface, since it would close the share.
	reloadAll(vip4+"/24'", vip4+"/24'"+farAddresses)
	d1.awaitWarning("interface eth1 is down")
	checkConnections()
	for _, n := range l.nodes {
		l.run(n.ns, "ip link set eth1 up")
	}
	l.checkOwner(d1)
	checkConnections()

	reloadAll(farAddresses, "")
	for _, n := range l.nodes {
		n.awaitNoTrace(farVIP4+"/", farVIP6+"/")
		l.run(n.ns, "ip link del eth1")
		n.awaitLogText("restarting the share")
	}
	l.awaitHealthEverywhere(0)
	l.awaitAnswer(l.near, vip4, d1)
}

// The filter would keep the machine's neighbours from reaching it.
func TestReloadDoesNotShareMachinesOwnAddress(t *testing.T) {
	need.Target(t, "test-modes")
	t.Parallel()
	l := newAddressLab(t, "")
	d1 := l.nodes[0]
	l.addBridge("br1")
	l.plugInside(d1.ns, "eth1", "d1-far", "10.9.6.2")
	d1.start()
	l.awaitAnswers(1, vip4)
	l.reloadAddresses(d1, `["`+vip4+`", "10.9.6.2"]`)
	d1.awaitWarning("10.9.6.2, which is this machine's own address on eth1")
	if text := l.run(d1.ns, "ip address show dev lo"); strings.Contains(text, "10.9.6.2") {
		t.Errorf("the address is shared:\n%s", text)
	}
}

func TestTunnelThatLostItsAddressNoLongerClosesShare(t *testing.T) {
	need.Target(t, "test-modes")
	need.Long(t)
	t.Parallel()
	const onTunnel = ", '10.9.8.1/24 dev tun0'"
	l := newRouterLab(t, "")
	d1 := l.nodes[0]
	reloadAll := func(old, text string) {
		l.editConfig(old, text)
		for _, n := range l.nodes {
			n.signal(syscall.SIGHUP)
		}
	}
	l.editConfig(vip4+"/24'", vip4+"/24'"+onTunnel)
	for _, n := range l.nodes {
		n.addTunnel()
	}
	l.startEach()
	l.nodes[1].await(isServedBy("d1"), hasStandby("d2"))
	l.awaitAnswer(l.near, vip4, d1)
	reloadAll(onTunnel, "")
	for _, n := range l.nodes {
		n.await(hasAddresses(vip4), func(st *api.Status) bool { return !slices.Contains(st.Share.VIPs, "10.9.8.1") })
		l.run(n.ns, "ip link set tun0 down")
	}
	l.awaitHealthEverywhere(0)
	l.checkStaysHealthy(3 * time.Second)

	// The address waits for its tunnel, since it would close the share.
	reloadAll(vip4+"/24'", vip4+"/24'"+onTunnel)
	d1.awaitWarning("interface tun0 is down")
	for _, n := range l.nodes {
		l.run(n.ns, "ip link del tun0")
	}
	d1.awaitWarning("this machine has no interface tun0")
	l.awaitAnswer(l.near, vip4, d1)
}
