package membership

import (
	"crypto/sha256"
	"encoding/binary"
	"flag"
	"fmt"
	"hash"
)

// simHashes serves refactorings. A change that must not alter the protocol's behaviour leaves
// the output of this command as it was:
//
//	go test -tags sim ./membership -run 'TestSimulation$|TestSlowM' -v -sim.seeds 15 -sim.hashes | grep ^hash | sort
var simHashes = flag.Bool("sim.hashes", false, "print a hash of all that the cores did, for each world")

// A behaviourHash covers all output of a world's cores, with its times: actions, bytes
// sent, events, requests for a Wake, and counters. No Go name goes into it. Its methods
// do nothing on nil.
type behaviourHash struct {
	hash hash.Hash
	buf  []byte
}

// newBehaviourHash returns nil unless hashes were requested.
func newBehaviourHash() *behaviourHash {
	if !*simHashes {
		return nil
	}
	return &behaviourHash{hash: sha256.New()}
}

func (h *behaviourHash) addNumbers(numbers ...uint64) {
	h.buf = h.buf[:0]
	for _, n := range numbers {
		h.buf = binary.BigEndian.AppendUint64(h.buf, n)
	}
	h.hash.Write(h.buf)
}

// addActions adds the actions that one input caused in n's core. It also adds when the
// core wants its next Wake.
func (h *behaviourHash) addActions(n *simNode, actions []Action) {
	if h == nil {
		return
	}
	h.addNumbers(uint64(n.w.now), uint64(n.index), uint64(n.activeCore().NextWake()), uint64(len(actions)))
	for i := range actions {
		a := &actions[i]
		h.addNumbers(uint64(a.Kind), a.N, uint64(a.To), uint64(a.Lease), uint64(a.Stage))
		switch a.Kind {
		case Send:
			h.buf = a.Message.Append(h.buf[:0])
			h.hash.Write(h.buf)
		case Apply, Barrier:
			fmt.Fprintln(h.hash, a.Open.String(), a.Rest.String(), a.Gained.String(), a.Back)
		}
	}
}

func (h *behaviourHash) addEvent(n *simNode, e *Event) {
	if h != nil {
		fmt.Fprintln(h.hash, n.w.now, n.index, e.String(), e.Trouble())
	}
}

// addStats adds the counters of n's core, whose run ends.
func (h *behaviourHash) addStats(n *simNode) {
	if h != nil && n.core != nil {
		fmt.Fprintln(h.hash, n.core.stats)
	}
}

// printHash prints the hash of a world that has ended, if hashes were requested.
func (w *world) printHash(j simJob) {
	if w.hash == nil {
		return
	}
	for _, n := range w.nodes {
		w.hash.addStats(n)
	}
	fmt.Printf("hash %q %d %x\n", j.profile, j.seed, w.hash.hash.Sum(nil)[:16])
}
