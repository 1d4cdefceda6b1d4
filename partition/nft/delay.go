package nft

import (
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nftable"
)

// This file implements Config.ResetDelay.
//
// When IPVS loses its services or its entries, it passes the clients' packets to the host,
// which resets their connections at once. No program can notice the loss in time. So the first
// reset of a connection is dropped and recorded, and further resets pass only after the delay.
// The client retransmits meanwhile. Packets that IPVS forwards meet none of these rules.
//
// A reset is identified by its client, ports and sequence number. That number is the
// client's acknowledgement number (RFC 9293 section 3.5.2). It stays the same while the client
// retransmits, and advances when the server answers again, so that the next loss is delayed
// like the first.

const (
	// maxDelayedResets limits the resets that are recorded for each family. Further resets are
	// not delayed.
	maxDelayedResets = nftable.DefaultDynamicSize

	// seenResetTimeout is how long after its delay a reset is remembered, so that a repetition
	// is not delayed again. It is longer than the 120 s between two retransmissions
	// (TCP_RTO_MAX) and the 75 s between two keepalives of Linux.
	seenResetTimeout = 130 * time.Second

	// probeAnswerTimeout is how long after another director's probe arrives this host's reset
	// of it is exempt from the delay.
	probeAnswerTimeout = time.Second

	tcpSeqOffset, tcpAckOffset = 4, 8 // These are offsets in the TCP header.
)

// addResetDelaySets gives each address family the two sets that remember this host's TCP
// resets, if Config.ResetDelay is set.
func (t *table) addResetDelaySets(cfg *Config) {
	if cfg.ResetDelay == 0 {
		return
	}
	for i := range t.families {
		f := &t.families[i]
		key := f.resetKeyType()
		f.seenResets = nftable.MakeDynamic(t.newSet("unknown_"+f.name, key), maxDelayedResets)
		f.delayedResets = nftable.MakeDynamic(t.newSet("delayed_"+f.name, key), maxDelayedResets)
	}
}

// delayResetChains returns a chain for each address family that drops a TCP reset until its
// delay is over. It appends the jumps to those chains to the chain muted.
func (t *table) delayResetChains(cfg *Config, muted *chain) (chains []chain) {
	if cfg.ResetDelay == 0 {
		return nil
	}
	for i := range t.families {
		f := t.families[i].reversed()
		delay := delayChain("delay_"+f.name, f, tcpSeqOffset, cfg.ResetDelay)
		muted.rules = append(muted.rules, f.vipRules(jump(delay.name))...)
		chains = append(chains, delay)
	}
	return chains
}

// delayChain returns a chain that drops a reset, or the segment that would cause it, until the
// delay is over. number is as for loadResetKey.
func delayChain(name string, f *vipFamily, number uint32, delay time.Duration) chain {
	key := rule(f.matchFamily(), f.loadResetKey(number))
	return chain{name: name, rules: []exprs{
		rule(key, exprs{inSet(f.seenResets, keyReg), notInSet(f.delayedResets, keyReg), &expr.Verdict{Kind: expr.VerdictReturn}}),
		// In the other order, a second processor could find a new key in unknown alone.
		rule(key, exprs{insertElement(f.delayedResets, keyReg, delay), insertElement(f.seenResets, keyReg, delay+seenResetTimeout)},
			incrementCounter(counterResetsSuppressed), drop()),
		incrementCounter(counterResetsUndelayed),
	}}
}

// exemptProbesFromDelayRules returns rules for the input hook after IPVS. When another director's
// probe arrives, they record its reset in advance, so that the reset passes at once. A probe
// is never retransmitted.
//
// A probe is a bare ACK without options, with a window of 64240 and with 0 as its IPv4
// identification or IPv6 flow label (saru/internal/saru/fitness/prober). A client's ACK that looks the same
// is merely reset without delay.
func (t *table) exemptProbesFromDelayRules() (rules []exprs) {
	for i := range t.families {
		f := &t.families[i]
		if f.seenResets == nil {
			continue
		}
		lengthAndID := []byte{0, 40, 0, 0}
		if !f.is4 {
			lengthAndID = []byte{0, 0, 0, 20}
		}
		rules = append(rules, f.vipRules(rule(
			matchL4Proto(unix.IPPROTO_TCP), matchTransportBytes(12, 0x50, 0x10, 0xfa, 0xf0), matchBytes(networkHeader, 2, expr.CmpOpEq, lengthAndID...),
			f.loadResetKey(tcpAckOffset), exprs{insertElement(f.seenResets, keyReg, probeAnswerTimeout)},
		))...)
	}
	return rules
}

// loadResetKey loads the key that identifies a TCP reset into the registers from keyReg on:
// the client's address, the ports, and the sequence or acknowledgement number. number is the offset
// of that field in the TCP header.
func (f *ipFamily) loadResetKey(number uint32) exprs {
	l := &f.packetLayout
	portsReg := keyReg + l.addrLen/4
	return nftable.ListKeyAs(f.resetKeyType(),
		loadPayload(l.addrBase, keyReg, l.clientAddrOffset, l.addrLen),
		loadPayload(transportHeader, portsReg, l.clientPortOffset, 2),
		loadPayload(transportHeader, portsReg+1, l.servicePortOffset, 2),
		loadPayload(transportHeader, portsReg+2, number, 4),
	)
}

func (f *ipFamily) resetKeyType() nftables.SetDatatype {
	return nftables.MustConcatSetType(f.addrType, nftables.TypeInetService, nftables.TypeInetService, nftables.TypeMark)
}
