package seal

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"testing"
	"testing/synctest"
	"time"
)

// An oldNode seals and opens datagrams as 0.6.0 does.
type oldNode struct {
	keys *Keyring
	seq  uint64
}

func (n *oldNode) cipherFor(header []byte) *gcmCipher {
	return newGCMCipher(deriveKey(n.keys.sealingKey(), header[8:16], "saru v1 p", 32))
}

func (n *oldNode) seal() []byte {
	n.seq++
	header := binary.BigEndian.AppendUint32([]byte{1, 0, 0, 0}, n.keys.sealingKey().id)
	header = binary.BigEndian.AppendUint64(append(header, "old node"...), n.seq)
	return n.cipherFor(header).seal(bytes.Clone(header), []byte("alive"), header)
}

func (n *oldNode) opens(datagram []byte) bool {
	_, err := n.cipherFor(datagram).open(nil, datagram[HeaderSize:], datagram[:HeaderSize])
	return datagram[0] == 1 && err == nil
}

type upgradedNode struct {
	*Sealer
	*Opener
}

func newUpgradedNode(t *testing.T) upgradedNode {
	keys := mustKeyring(t, fixedKey(1))
	return upgradedNode{NewSealer(keys, "p"), NewOpener(keys, "p")}
}

func TestOldFormatLastsOnlyWhileAnOldNodeIsHeard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, a, b := &oldNode{keys: mustKeyring(t, fixedKey(1))}, newUpgradedNode(t), newUpgradedNode(t)
		exchange := func(when string, wantsOldFormat bool) {
			t.Helper()
			for from, to := range map[upgradedNode]upgradedNode{a: b, b: a} {
				datagram := sealText(from.Sealer, "alive")
				expectOpen(t, to.Opener, datagram, nil)
				expectOpen(t, to.Opener, datagram, ErrReplay)
				if got := old.opens(datagram); got != wantsOldFormat {
					t.Fatalf("%s: 0.6.0 opens the datagram: %v, want %v", when, got, wantsOldFormat)
				}
			}
		}
		exchange("at the start", false)
		for range 2 {
			for range 3 {
				datagram := old.seal()
				expectOpen(t, a.Opener, datagram, nil)
				expectOpen(t, b.Opener, datagram, nil)
				time.Sleep(oldNodeLifetime - time.Second)
				exchange("beside the old node", true)
			}
			time.Sleep(time.Second)
			exchange("after the upgrade", false)
		}
	})
}

func TestRefusedDatagramsDoNotBringTheOldFormatBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, node := &oldNode{keys: mustKeyring(t, fixedKey(1))}, newUpgradedNode(t)
		recorded := old.seal()
		expectOpen(t, node.Opener, recorded, nil)
		unmarked := sealText(NewSealer(node.Sealer.keyring, "p"), "alive")
		unmarked[16] &^= 0x80
		time.Sleep(oldNodeLifetime)

		relabelled := sealText(newUpgradedNode(t).Sealer, "alive")
		relabelled[0] = byte(formatGCM)
		expectOpen(t, node.Opener, recorded, ErrReplay)
		expectOpen(t, node.Opener, unmarked, ErrForged)
		expectOpen(t, node.Opener, relabelled, ErrForged)
		expectOpen(t, node.Opener, (&oldNode{keys: mustKeyring(t, fixedKey(2))}).seal(), ErrUnknownKey)
		if old.opens(sealText(node.Sealer, "alive")) {
			t.Error("the node seals in the old format")
		}
	})
}

// A former member sends such a datagram just before it is shut out.
func TestRemovedKeyDoesNotKeepTheOldFormat(t *testing.T) {
	keys := mustKeyring(t, fixedKey(2), fixedKey(1))
	expectOpen(t, NewOpener(keys, "p"), (&oldNode{keys: mustKeyring(t, fixedKey(1))}).seal(), nil)
	if !keys.IsBesideOldNode() {
		t.Error("the old node is not heard")
	}
	keys.Replace(mustKeyring(t, fixedKey(2)))
	if keys.IsBesideOldNode() {
		t.Error("the old format outlasts the key")
	}
}

func TestStreamsHaveTheOldFormatOnlyBesideAnOldNode(t *testing.T) {
	keys := mustKeyring(t, fixedKey(1))
	formatOfHello := func(keys *Keyring) format {
		var sent bytes.Buffer
		// Nobody answers.
		_, _ = Client(duplex{&bytes.Buffer{}, &sent}, keys, "p")
		return format(sent.Bytes()[0])
	}
	if got := formatOfHello(keys); got != formatSIV {
		t.Errorf("alone, a stream has format %d", got)
	}
	expectOpen(t, NewOpener(keys, "p"), (&oldNode{keys: keys}).seal(), nil)
	if got, clone := formatOfHello(keys), formatOfHello(keys.Clone()); got != formatGCM || clone != formatGCM {
		t.Errorf("beside an old node, a stream has format %d, and one of a clone %d", got, clone)
	}
}

// The values are those of 0.6.0's docs/internals/vectors.md.
func TestOldStreamFormatIsThatOfTheRelease(t *testing.T) {
	var salt []byte
	for _, first := range []byte{0xb0, 0xd0} {
		for i := range byte(32) {
			salt = append(salt, first+i)
		}
	}
	keys := mustKeyring(t, "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=")
	var sent bytes.Buffer
	if err := newStream(&sent, keys, keys.sealingKey(), formatGCM, salt, "syncd bulk", false).Write(nil); err != nil {
		t.Fatal(err)
	}
	if got, want := hex.EncodeToString(sent.Bytes()), "0000001001f98d0cf1c60cdceb831162d2b8af7a"; got != want {
		t.Errorf("the server's first frame is %s, want %s", got, want)
	}
}
