package gossip

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"

	"github.com/hashicorp/memberlist"

	"saru/internal/seal"
)

// installKeys makes keys the content of ring. The first one seals.
func installKeys(ring *memberlist.Keyring, keys [][]byte) (err error) {
	for _, key := range keys {
		err = errors.Join(err, ring.AddKey(key))
	}
	isStale := func(old []byte) bool {
		return !slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, old) })
	}
	err = errors.Join(err, ring.UseKey(keys[0]))
	// memberlist's RemoveKey shifts the later keys within a slice that its readers use without a
	// lock, so only the last key can be removed safely. UseKey moves a key to the front of a new
	// slice. The three rounds never need that detour, in which another key seals for a moment.
	if slices.ContainsFunc(ring.GetKeys()[:len(keys)], isStale) {
		for _, key := range slices.Backward(keys) {
			err = errors.Join(err, ring.UseKey(key))
		}
	}
	for _, old := range slices.Backward(ring.GetKeys()[len(keys):]) {
		err = errors.Join(err, ring.RemoveKey(old))
	}
	return err
}

// CheckNextKeys returns an error if replacing Config.Keys by next would cut this node off from a
// member. It asks the members themselves, so it sees a reload that one has just finished, and works
// with all releases. A member that does not answer is no obstacle. It takes at most two seconds.
func (node *Node) CheckNextKeys(ctx context.Context, next *seal.Keyring) error {
	if next.OnlyAddsKeysTo(node.keys) {
		return nil
	}
	var (
		asking sync.WaitGroup
		mu     sync.Mutex
		lost   []string
	)
	for name, at := range node.memberAddrs() {
		identifyWith := func(keys *seal.Keyring) Identity {
			return Identify(ctx, node.bindAddr.Addr(), at, node.clusterName, keys, node.keyPurpose)
		}
		asking.Go(func() {
			if identifyWith(next) == OtherKey && identifyWith(node.keys) != OtherKey {
				mu.Lock()
				defer mu.Unlock()
				lost = append(lost, name)
			}
		})
	}
	asking.Wait()
	if err := ctx.Err(); err != nil {
		return err
	}
	return seal.CutOffError(next, lost)
}

// memberAddrs returns the gossip addresses of the other members, by name.
func (node *Node) memberAddrs() map[string]netip.AddrPort {
	node.mu.Lock()
	defer node.mu.Unlock()
	addrs := map[string]netip.AddrPort{}
	for name, at := range node.knownAddrByName {
		if _, isMember := node.peersByName[name]; isMember {
			addrs[name] = at
		}
	}
	return addrs
}
