package membership_test

import (
	"fmt"
	"time"

	"saru/membership"
)

const interval = 50 * time.Millisecond

// newDirector returns the Core of a director that has just started. A daemon passes a random
// incarnation, and a host number that identifies its kernel.
func newDirector(name string, number uint64) *membership.Core {
	c := membership.New(membership.Config{
		Node: name, Incarnation: number, Host: number, Cluster: "web", Share: 1, Shape: 1, Buckets: 16, Weight: 100,
		Lease: 300 * time.Millisecond, Interval: interval, Arm: 100 * time.Millisecond, Settle: 10 * time.Millisecond,
	}, 0)
	c.SetGate(0, true, true) // There are no connections to wait for.
	return c
}

// Two directors divide a share. When one dies, the other takes its buckets over. The example
// stands in for the clock, the network and the kernel.
func Example() {
	directors := []*membership.Core{newDirector("d1", 1), newDirector("d2", 2)}
	var now time.Duration
	var network [][]byte

	perform := func(c *membership.Core) {
		for actions := c.Actions(); len(actions) > 0; actions = c.Actions() {
			// The actions are valid only until the next input, so the answers wait.
			var answers []func()
			for _, a := range actions {
				switch a.Kind {
				case membership.Send:
					network = append(network, a.Message.Append(nil))
				case membership.Apply:
					answers = append(answers, func() { c.Applied(now, a.Open, a.Rest, true) })
				case membership.Barrier:
					answers = append(answers, func() { c.BarrierDone(now, a.N) })
				}
			}
			for _, answer := range answers {
				answer()
			}
		}
	}
	runFor := func(d time.Duration) {
		for end := now + d; now < end; now += interval {
			for _, c := range directors {
				c.Tick(now)
				perform(c)
			}
			for ; len(network) > 0; network = network[1:] {
				m, err := membership.Decode(network[0])
				if err != nil {
					panic(err)
				}
				for _, c := range directors {
					c.Receive(now, m) // A Core ignores its own messages.
					perform(c)
				}
			}
		}
		for _, c := range directors {
			self := c.Snapshot(now).Members[0]
			fmt.Printf("after %v: %s is %s, with %d buckets\n", now, self.Name, self.State, self.Open)
		}
	}

	runFor(2 * time.Second)
	directors = directors[:1]
	runFor(time.Second)
	// Output:
	// after 2s: d1 is ready, with 8 buckets
	// after 2s: d2 is ready, with 8 buckets
	// after 3s: d1 is ready, with 16 buckets
}

// A bucket of a dead director stays closed for a little longer than its lease.
func ExampleLeaseWait() {
	fmt.Println(membership.LeaseWait(300 * time.Millisecond))
	// Output: 333.72ms
}
