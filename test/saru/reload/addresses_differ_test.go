package main

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"saru/test/need"
)

// checkServesNothing watches n for longer than it would need to join and get buckets.
func (n *node) checkServesNothing(share int) {
	n.Helper()
	for end := time.Now().Add(10 * pace.lease); time.Now().Before(end); time.Sleep(pace.pollInterval) {
		st, err := n.status()
		if err != nil {
			continue // It is still starting.
		}
		for _, s := range st.Shares {
			if s.Share.ID == share && s.Share.OpenBuckets > 0 {
				n.Fatalf("%s has %d buckets of share %d", n.name, s.Share.OpenBuckets, share)
			}
		}
	}
}

func TestDirectorWithMistypedAddressLeavesClientsToTheOthers(t *testing.T) {
	need.Long(t)
	need.Target(t, "test-modes")
	for _, keys := range []string{"mode = 'single'\nprefer = ['d2']", "mode = 'flood'"} {
		t.Run(strings.Split(keys, "'")[1], func(t *testing.T) {
			t.Parallel()
			const mistyped = `["10.9.0.10"]`
			l := newAddressLab(t, keys+"\nprobe_ports = [80]")
			d1, d2 := l.nodes[0], l.nodes[1]
			d1.start()
			l.awaitAnswers(1, vip4)
			l.editAddresses(d2, mistyped)
			d2.start()
			d2.checkServesNothing(1)
			l.awaitHealthTextEverywhere(1, "has none of the addresses of d1")
			l.awaitAnswers(1, vip4)

			l.reloadAddresses(d2, addressesThatStay)
			l.awaitHealthEverywhere(0)
			l.awaitBuckets("d2 serves", func(open map[string]int) bool { return open["d2"] > 0 })

			l.reloadAddresses(d2, mistyped)
			l.awaitBuckets("d1 serves alone", servedWithout(d2))
			l.awaitAnswers(1, vip4)
			l.awaitHealthTextEverywhere(1, "has none of the addresses of d1")

			// The address was meant after all.
			l.reloadAddresses(d1, mistyped)
			l.awaitHealthEverywhere(0)
		})
	}
}

func TestClientsOfAddressThatOwnerHasLostAreNotCalledServed(t *testing.T) {
	need.Target(t, "test-modes")
	need.Long(t)
	t.Parallel()
	l := newAddressLab(t, "mode = 'single'\nprefer = ['d1']\nprobe_ports = [80]")
	d1, d2 := l.nodes[0], l.nodes[1]
	for _, n := range l.nodes {
		l.editAddresses(n, `["`+vip4+`", "10.9.0.101"]`)
	}
	l.startEach()
	d2.await(isServedBy("d1"), hasStandby("d2"))
	l.awaitHealthEverywhere(0)
	l.reloadAddresses(d1, `["`+vip4+`", "10.9.0.110"]`)
	l.awaitHealthTextEverywhere(2, "clients of 10.9.0.101 get nothing")
	l.must(d1.command("move", "1", "d2"))
	l.awaitAnswers(1, "10.9.0.101")
	l.awaitHealthTextEverywhere(1, "share.addresses differs")
}

// Two shares have an owner each. If both had the address, two directors would answer for it.
func TestAddressMovesBetweenSharesWithoutTwoOwners(t *testing.T) {
	need.Target(t, "test-modes")
	need.Long(t)
	t.Parallel()
	const moving = `, "10.9.0.102"`
	l := newAddressLab(t, "mode = 'single'\nprefer = ['d1']")
	l.editConfig(`"`+vip4+`"`, `"`+vip4+`"`+moving)
	l.editConfig("[share]", "[[share]]\nid = 2\naddresses = [\"10.9.0.101\"]\ninterface = 'eth0'\ntarget = 'local'\nmode = 'single'\nprefer = ['d2']\n[[share]]")
	d1, d2 := l.nodes[0], l.nodes[1]
	moveTo := func(n *node, neighbour string) {
		n.editOwnConfig(moving, "")
		n.editOwnConfig(fmt.Sprintf("%q", neighbour), fmt.Sprintf("%q", neighbour)+moving)
	}
	l.startEach()
	d2.await(hasOwnerAndPreference(2, "d2", "d2"))
	l.awaitHealthEverywhere(0)

	moveTo(d2, "10.9.0.101")
	d2.signal(syscall.SIGHUP)
	d2.awaitWarning("10.9.0.102 is still in share 1 on d1")
	d2.awaitNoTrace("10.9.0.102")
	l.checkServedBy(d1, "10.9.0.102")

	l.stopCleanly(d2)
	d2.start()
	d2.checkServesNothing(2)
	d2.awaitExit("health", 1, "10.9.0.102 is still in share 1 on d1")
	l.checkServedBy(d1, "10.9.0.102")

	moveTo(d1, "10.9.0.101")
	d1.signal(syscall.SIGHUP)
	l.awaitHealthEverywhere(0)
	l.checkServedBy(d2, "10.9.0.102")
}
