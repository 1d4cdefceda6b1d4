package rekey

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"saru/internal/seal"
)

// A world is a simulated cluster, whose daemons reload whatever their file has.
type world struct {
	*testing.T
	rand  *rand.Rand
	nodes []*fakeNode
	// failureRate is the probability of a failure at each point of a step.
	failureRate float64
	// betweenSteps, unless nil, runs before each step.
	betweenSteps func()
}

type fakeNode struct {
	*world
	addr    netip.Addr
	peers   []netip.Addr
	file    []byte
	daemons [3]seal.Fingerprints
}

func newWorld(t *testing.T, seed uint64, nodes int) *world {
	w := &world{T: t, rand: rand.New(rand.NewPCG(seed, 0))}
	key := w.drawKey()
	for i := range nodes {
		n := &fakeNode{world: w, addr: netip.AddrFrom4([4]byte{10, 9, 0, byte(i + 1)})}
		n.startWith(key)
		w.nodes = append(w.nodes, n)
	}
	return w
}

func (w *world) drawKey() string {
	key := make([]byte, seal.KeySize)
	for i := range key {
		key[i] = byte(w.rand.Uint32())
	}
	return base64.StdEncoding.EncodeToString(key)
}

func (n *fakeNode) startWith(lines ...string) {
	n.file = []byte(strings.Join(lines, "\n"))
	for i := range n.daemons {
		n.daemons[i] = n.readFile()
	}
}

func (n *fakeNode) readFile() seal.Fingerprints {
	keys, err := seal.ParseKeyring(n.file)
	if err != nil {
		n.Fatal(err)
	}
	return *keys.Fingerprints()
}

func (n *fakeNode) String() string { return n.addr.String() }

func (n *fakeNode) state() *state {
	s := &state{Addr: n.addr, Peers: n.peers, File: n.readFile()}
	for i, keys := range n.daemons {
		s.Daemons = append(s.Daemons, keyHolder{[]string{"saru", "syncd", "checkd"}[i], keys})
	}
	return s
}

var errInterrupted = errors.New("interrupted")

func (w *world) fails() bool { return w.rand.Float64() < w.failureRate }

func (n *fakeNode) take(_ context.Context, st step) (*state, error) {
	if n.betweenSteps != nil {
		n.betweenSteps()
	}
	if len(st.To) == 0 {
		return n.state(), nil
	}
	if n.fails() {
		return nil, errInterrupted
	}
	content, err := st.rewrite(n.file)
	if err != nil {
		return nil, err
	}
	n.file = content
	for i := range n.daemons {
		if n.fails() {
			return nil, errInterrupted
		}
		// A daemon may also miss the reload without an error.
		if !n.fails() {
			n.daemons[i] = n.readFile()
		}
	}
	return n.state(), nil
}

// checkAllHearEachOther includes the files, because any daemon may restart.
func (w *world) checkAllHearEachOther() {
	var all []keyHolder
	for _, n := range w.nodes {
		all = append(all, n.state().listKeyHolders()...)
	}
	for _, a := range all {
		for _, b := range all {
			if !slices.Contains(b.Keys.Opens, a.Keys.Seals) || a.Keys.Seed != b.Keys.Seed {
				w.Fatalf("%s with %v cannot hear %s with %v", b.Name, &b.Keys, a.Name, &a.Keys)
			}
		}
	}
}

// rekey runs the command on a random node, and returns the new key's fingerprint.
func (w *world) rekey() (string, error) {
	var nodes []node
	for _, i := range w.rand.Perm(len(w.nodes)) {
		nodes = append(nodes, w.nodes[i])
	}
	r, err := planRotation(w.Context(), nodes, w.drawKey())
	if err != nil {
		return "", err
	}
	return r.newKey, r.run(w.Context(), func(int) {})
}

func (w *world) checkRekeyFinishes(seed string) {
	w.failureRate, w.betweenSteps = 0, w.checkAllHearEachOther
	key, err := w.rekey()
	if err != nil {
		w.Fatal(err)
	}
	for _, n := range w.nodes {
		for _, h := range n.state().listKeyHolders() {
			if got, want := h.Keys.String(), key+"; seed "+seed; got != want {
				w.Fatalf("%s on %v has %s, want %s", h.Name, n, got, want)
			}
		}
	}
}

func TestInterruptedRunsCutNobodyOffAndTheNextOneFinishes(t *testing.T) {
	for seed := range uint64(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newWorld(t, seed, 1+int(seed%4))
			hashSeed := w.nodes[0].readFile().Seed
			w.failureRate, w.betweenSteps = 0.08/float64(len(w.nodes)), func() {
				w.checkAllHearEachOther()
				if restarted := w.nodes[w.rand.IntN(len(w.nodes))]; w.rand.IntN(5) == 0 {
					restarted.daemons[w.rand.IntN(3)] = restarted.readFile()
				}
			}
			for range 12 {
				_, _ = w.rekey() // Most runs fail.
				for _, n := range w.nodes {
					if keys := n.readFile(); len(keys.Opens) > 3 {
						t.Fatalf("keys pile up: %v", &keys)
					}
				}
			}
			w.checkRekeyFinishes(hashSeed)
		})
	}
}

func TestTwoRunsAtOnceCutNobodyOff(t *testing.T) {
	for seed := range uint64(200) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newWorld(t, seed, 2+int(seed%3))
			hashSeed := w.nodes[0].readFile().Seed
			// The runs take turns at random. Only the one that holds the turn is awake.
			turns, isOver := [2]chan struct{}{make(chan struct{}), make(chan struct{})}, [2]bool{}
			awake, done := 0, make(chan struct{})
			w.betweenSteps = func() {
				if own := awake; !isOver[1-own] && w.rand.IntN(4) == 0 {
					awake = 1 - own
					turns[awake] <- struct{}{}
					<-turns[own]
				}
				w.checkAllHearEachOther()
			}
			for own := range turns {
				go func() {
					defer func() {
						if isOver[own], awake = true, 1-own; isOver[awake] {
							close(done)
						} else {
							turns[awake] <- struct{}{}
						}
					}()
					<-turns[own]
					_, _ = w.rekey() // One or both may be refused.
				}()
			}
			turns[0] <- struct{}{}
			<-done
			w.checkRekeyFinishes(hashSeed)
		})
	}
}

func TestRunThatCouldCutANodeOffChangesNothing(t *testing.T) {
	for want, spoil := range map[string]func(w *world, key string){
		"which the key file on 10.9.0.2 lacks": func(w *world, _ string) { w.nodes[1].startWith(w.drawKey()) },
		"syncd on 10.9.0.2 lacks":              func(w *world, _ string) { w.nodes[1].daemons[1].Opens = []string{"0"} },
		"has the seed":                         func(w *world, key string) { w.nodes[1].startWith(key, "seed "+w.drawKey()) },
		"hears the node 10.9.0.9":              func(w *world, _ string) { w.nodes[1].peers = []netip.Addr{netip.MustParseAddr("10.9.0.9")} },
		"are the same node":                    func(w *world, _ string) { w.nodes[1].addr = w.nodes[0].addr },
	} {
		w := newWorld(t, 1, 2)
		key := string(w.nodes[0].file)
		spoil(w, key)
		if _, err := w.rekey(); err == nil || !strings.Contains(err.Error(), want) || string(w.nodes[0].file) != key {
			t.Errorf("%v, want %q and no change", err, want)
		}
	}
}
