package differential

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"saru/test/lab"
)

// A direction of a link is named as the director sees it.
type direction string

const (
	inbound  direction = "in"
	outbound direction = "out"
)

// runTool runs a program in the namespace of the calling thread.
func runTool(argv ...string) error {
	if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(argv, " "), err, out)
	}
	return nil
}

// filterPort returns an event that gives the director's port at the switch these rules of
// nftables. The director cannot see them.
func filterPort(name string, rules map[direction]string) event {
	return event{name, func(d *director) {
		must(d.site.t, d.DoAtSwitchPort(func(port string) error {
			return runTool("nft", fmt.Sprintf(`table netdev port {
				chain inbound { type filter hook egress device %[1]q priority 0; %[2]s }
				chain outbound { type filter hook ingress device %[1]q priority 0; %[3]s }
			}`, port, rules[inbound]+"\n", rules[outbound]+"\n"))
		}))
	}}
}

var clearPort = event{"clear the port of", func(d *director) {
	must(d.site.t, d.DoAtSwitchPort(func(string) error { return runTool("nft", "delete table netdev port") }))
}}

// lossRules drops a percentage of the frames. The client's port decides about a request, and the
// position in the stream about any other frame, so a seed loses the same requests and adverts each time.
func lossRules(random *rand.Rand, way direction, percent int) string {
	const period = 400
	var positions []string
	for _, position := range random.Perm(period)[:period*percent/100] {
		positions = append(positions, fmt.Sprint(position))
	}
	port := map[direction]string{inbound: "tcp sport", outbound: "tcp dport"}[way]
	isRequest := fmt.Sprintf("%s %d-%d", port, firstPort, lastPort)
	isLost := fmt.Sprintf("numgen inc mod %d { %s }", period, strings.Join(positions, ", "))
	return strings.Join([]string{
		fmt.Sprintf("%s jhash %s mod 100 seed %d < %d drop", isRequest, port, 1+random.Int32N(1<<30), percent),
		isRequest + " accept",
		// Adverts have a counter of their own, which a request of ARP cannot shift.
		"ip protocol 112 " + isLost + " drop",
		"ip protocol 112 accept",
		isLost + " drop",
	}, "\n")
}

// congest returns an event that makes each frame wait in a queue for about that long. The link
// is slow, so that a few frames fill the queue and many sites can run at once.
func congest(delay time.Duration, ways []direction) event {
	return event{"congest the link of", func(d *director) {
		var loads []func(context.Context) error
		for _, way := range ways {
			loads = append(loads, func(ctx context.Context) error {
				if way == outbound {
					return d.Do(func() error { return fillQueue(ctx, lab.Interface, delay) })
				}
				return d.DoAtSwitchPort(func(port string) error { return fillQueue(ctx, port, delay) })
			})
		}
		d.startLoad(loads...)
	}}
}

// startLoad runs the functions until the event endLoad.
func (d *director) startLoad(loads ...func(context.Context) error) {
	ctx, cancel := context.WithCancel(d.site.t.Context())
	var wg sync.WaitGroup
	for _, load := range loads {
		wg.Go(func() {
			if err := load(ctx); err != nil {
				d.site.t.Error(err)
			}
		})
	}
	d.stopLoad = func() { cancel(); wg.Wait() }
	d.site.t.Cleanup(d.stopLoad)
}

var endLoad = event{"end the load of", func(d *director) { d.stopLoad() }}

// fillQueue limits the rate of an interface, and keeps its queue at a length until ctx ends.
// Then it lets the queue drain, since removing a queue drops its frames.
func fillQueue(ctx context.Context, device string, delay time.Duration) error {
	const (
		bytesPerSecond = 125_000
		frameSize      = 1000
		fillInterval   = 20 * time.Millisecond
		bufferSize     = 8 << 20
	)
	link, err := netlink.LinkByName(device)
	if err != nil {
		return err
	}
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	err = errors.Join(
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, bufferSize),
		runTool("tc", "qdisc", "add", "dev", device, "root", "tbf", "rate", fmt.Sprint(bytesPerSecond, "bps"), "burst", "1600", "limit", fmt.Sprint(bufferSize)))
	if err != nil {
		return err
	}
	// No bridge forwards to this destination, and the type is reserved for experiments.
	frame := make([]byte, frameSize)
	copy(frame, "\x01\x80\xc2\x00\x00\x0e"+"\x02\x00\x00\x00\x00\x01"+"\x88\xb5")
	wanted, longest := int(delay.Seconds()*bytesPerSecond), 0
	for ; ctx.Err() == nil; time.Sleep(fillInterval) {
		backlog, err := readBacklog(link)
		if err != nil {
			return err
		}
		longest = max(longest, backlog)
		for ; backlog < wanted; backlog += frameSize {
			if err := unix.Sendto(fd, frame, 0, &unix.SockaddrLinklayer{Ifindex: link.Attrs().Index}); err != nil {
				return fmt.Errorf("fill the queue of %s: %w", device, err)
			}
		}
	}
	if longest < wanted/2 {
		return fmt.Errorf("the queue of %s reached only %d of %d bytes", device, longest, wanted)
	}
	for deadline := time.Now().Add(2 * delay); time.Now().Before(deadline); time.Sleep(fillInterval) {
		if backlog, err := readBacklog(link); err != nil || backlog == 0 {
			break
		}
	}
	return runTool("tc", "qdisc", "delete", "dev", device, "root")
}

// readBacklog returns the number of bytes in the interface's queue.
func readBacklog(link netlink.Link) (int, error) {
	qdiscs, err := netlink.QdiscList(link)
	for _, q := range qdiscs {
		if q.Type() == "tbf" {
			return int(q.Attrs().Statistics.Queue.Backlog), nil
		}
	}
	return 0, errors.Join(fmt.Errorf("%s has no queue", link.Attrs().Name), err)
}
