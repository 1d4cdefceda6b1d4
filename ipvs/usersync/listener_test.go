package usersync

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/mdlayher/genetlink"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/test/testnet"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// interfaces makes interfaces come and go in the namespace.
func interfaces(t *testing.T, ns testnet.Namespace) (flood func()) {
	h := testnet.Handle(t, ns)
	return func() {
		for range 5 {
			link := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "a"}, PeerName: "b"}
			must(t, errors.Join(h.LinkAdd(link), h.LinkDel(link)))
		}
	}
}

// listenToInterfaces returns a Listener of the family that tells of interfaces, in
// the place of the module's.
func listenToInterfaces(t *testing.T, ns testnet.Namespace, lost func(error)) *Listener {
	t.Helper()
	var l *Listener
	err := testnet.Within(ns, func() error {
		conn, err := genetlink.Dial(nil)
		if err != nil {
			return err
		}
		defer conn.Close()
		netdev, err := conn.GetFamily("netdev")
		if err != nil || len(netdev.Groups) == 0 {
			t.Skipf("this kernel has no family netdev: %v", err)
		}
		notifications, err := controllersGroup(conn)
		if err != nil {
			return err
		}
		l, err = listen(family{id: netdev.ID, events: netdev.Groups[0].ID, notifications: notifications}, Handler{Lost: lost})
		return err
	})
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func TestQueueIsAsLargeAsDocumented(t *testing.T) {
	l := listenToInterfaces(t, testnet.NewNamespace(t), nil)
	var bytes int
	err := l.sock.control(func(fd int) (err error) {
		bytes, err = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF)
		return err
	})
	if err != nil || bytes != ReceiveBuffer {
		t.Errorf("the kernel queues %d bytes, %v; want %d", bytes, err, ReceiveBuffer)
	}
}

// A full queue loses the news that the module was unloaded, too.
func TestFamilyGoesWhileTheQueueIsFull(t *testing.T) {
	ns := testnet.NewNamespace(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	l := listenToInterfaces(t, ns, func(error) { cancel() })
	must(t, l.SetQueue(4<<10))
	flood := interfaces(t, ns)
	flood()
	if err := l.Run(ctx); err != nil {
		t.Errorf("the family is there: %v", err)
	}
	flood()
	l.family.id = unix.GENL_MAX_ID // nobody has it
	ctx, cancel = context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if err := l.Run(ctx); !errors.Is(err, ErrNotLoaded) {
		t.Errorf("the family is gone: %v, want ErrNotLoaded", err)
	}
}

// busy is a socket for which more comes before each look whether it is empty.
type busy struct {
	rawConn
	more func()
}

func (b busy) Control(f func(fd uintptr)) error {
	b.more()
	return b.rawConn.Control(f)
}

// A listener that is too slow for all that comes hears of its losses all the same,
// and can be stopped.
func TestQueueThatIsNeverEmpty(t *testing.T) {
	ns := testnet.NewNamespace(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	losses := 0
	l := listenToInterfaces(t, ns, func(error) {
		if losses++; losses == 2 {
			cancel()
		}
	})
	must(t, l.SetQueue(4<<10))
	flood, floods := interfaces(t, ns), 0
	const most = 50
	l.sock.raw = busy{l.sock.raw, func() {
		if floods++; floods < most {
			flood()
		} else {
			cancel()
		}
	}}
	flood()
	if err := l.Run(ctx); err != nil || losses < 2 || floods >= most {
		t.Errorf("%d losses told, ended with %v after %d floods", losses, err, floods)
	}
}
