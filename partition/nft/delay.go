package nft

import (
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// This file implements Config.ResetDelay.
//
// When IPVS loses its services or its entries, it passes the clients' packets to the host,
// which resets their connections at once. No program can notice the loss in time. So the first
// reset of a connection is dropped and recorded, and further resets pass only after the delay.
// The client retransmits meanwhile. Packets that IPVS forwards meet none of these rules.
//
// A reset is identified by its addresses, ports and sequence number. That number is the
// client's acknowledgement number (RFC 9293 section 3.5.2). It stays the same while the client
// retransmits, and advances when the server answers again, so that the next loss is delayed
// like the first.

const (
	// maxDelayedResets limits the resets that are recorded for each family. Further resets are
	// not delayed.
	maxDelayedResets = 65535

	// unknownResetTimeout is how long after the delay a reset is remembered. It is longer than the 120 s
	// between two retransmissions (TCP_RTO_MAX) and the 75 s between two keepalives of Linux.
	unknownResetTimeout = 130 * time.Second

	// probeAnswerTimeout is how long the host may take to answer a probe.
	probeAnswerTimeout = time.Second

	tcpSeqOffset, tcpAckOffset = 4, 8 // These are offsets in the TCP header.
)

// addDelaySets gives each family the sets unknown and delayed, if resets are delayed.
func (t *table) addDelaySets(cfg *Config) {
	if cfg.ResetDelay == 0 {
		return
	}
	for i := range t.families {
		f := &t.families[i]
		key := nftables.MustConcatSetType(f.addrType, f.addrType, nftables.TypeInetService, nftables.TypeInetService, nftables.TypeMark)
		f.unknown, f.delayed = t.newDynamicSet("unknown_"+f.name, key, maxDelayedResets), t.newDynamicSet("delayed_"+f.name, key, maxDelayedResets)
		f.unknown.Concatenation, f.delayed.Concatenation = true, true
	}
}

// delayResetChains appends a jump to the chain muted for each family, and returns the jumps'
// targets. Those chains drop a reset until its delay is over.
func (t *table) delayResetChains(cfg *Config, muted *chain) (chains []chain) {
	if cfg.ResetDelay == 0 {
		return nil
	}
	for i := range t.families {
		f := t.families[i].mirror()
		name, key := "delay_"+f.name, f.loadResetKey(tcpSeqOffset)
		muted.rules = append(muted.rules, f.vipRules(jump(name))...)
		chains = append(chains, chain{name: name, rules: []exprs{
			rule(key, exprs{inSet(f.unknown, keyReg), notInSet(f.delayed, keyReg), &expr.Verdict{Kind: expr.VerdictReturn}}),
			// In the other order, a second processor could find a new key in unknown alone.
			rule(key, exprs{insertElement(f.delayed, keyReg, cfg.ResetDelay), insertElement(f.unknown, keyReg, cfg.ResetDelay+unknownResetTimeout)},
				count(counterSilenced), drop()),
			count(counterUndelayed),
		}})
	}
	return chains
}

// probeExemptionRules returns rules for the input hook after IPVS. When another director's
// probe arrives, they record its reset in advance, so that the reset passes at once. A probe
// is never retransmitted.
//
// A probe is a bare ACK without options, with a window of 64240 and with 0 as its IPv4
// identification or IPv6 flow label (saru/internal/saru/prober). A client's ACK that looks the same
// is merely reset without delay.
func (t *table) probeExemptionRules() (rules []exprs) {
	for i := range t.families {
		f := &t.families[i]
		if f.unknown == nil {
			continue
		}
		lengthAndID := []byte{0, 40, 0, 0}
		if !f.is4 {
			lengthAndID = []byte{0, 0, 0, 20}
		}
		rules = append(rules, f.vipRules(rule(
			matchL4Proto(unix.IPPROTO_TCP), matchTransport(12, 0x50, 0x10, 0xfa, 0xf0), matchBytes(networkHeader, 2, expr.CmpOpEq, lengthAndID...),
			f.loadResetKey(tcpAckOffset), exprs{insertElement(f.unknown, keyReg, probeAnswerTimeout)},
		))...)
	}
	return rules
}

// loadResetKey loads a key of the sets unknown and delayed at keyReg. It is loadFlowKey with the
// number at an offset of the TCP header in place of the protocol.
func (f *family) loadResetKey(number uint32) exprs {
	key := f.loadFlowKey()
	key[len(key)-1] = loadPayload(transportHeader, keyReg+f.packet.addrLen/2+2, number, 4)
	return key
}
