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
// which resets their connections at once. No program can notice the loss in time. So the
// first reset of a connection is dropped and noted, and its resets pass only after the delay.
// The client retransmits meanwhile. Packets that IPVS forwards meet none of these rules.
//
// A reset is identified by its addresses, ports and sequence number. That number is the
// client's acknowledgement number (RFC 9293 section 3.5.2). It stays the same while the client
// retransmits, and advances when the server answers again, so that the next loss is delayed
// like the first.

const (
	// maxUnknown limits the resets that are noted for each family. Further ones are not delayed.
	maxUnknown = 65535

	// unknownLife is how long after the delay a reset is remembered. It is longer than the 120 s
	// between two retransmissions (TCP_RTO_MAX) and the 75 s between two keepalives of Linux.
	unknownLife = 130 * time.Second

	// probeLife is how long the host may take to answer a probe.
	probeLife = time.Second

	tcpSequence, tcpAcknowledgement = 4, 8 // These are offsets in the TCP header.
)

// addDelaySets gives each family the sets unknown and delayed, if resets are delayed.
func (t *table) addDelaySets(cfg *Config) {
	if cfg.ResetDelay == 0 {
		return
	}
	for i := range t.families {
		f := &t.families[i]
		key := nftables.MustConcatSetType(f.address, f.address, nftables.TypeInetService, nftables.TypeInetService, nftables.TypeMark)
		f.unknown, f.delayed = t.dynamic("unknown_"+f.name, key, maxUnknown), t.dynamic("delayed_"+f.name, key, maxUnknown)
		f.unknown.Concatenation, f.delayed.Concatenation = true, true
	}
}

// delayResets appends a jump to muted for each family, and returns the chains that it jumps
// to. These return the resets whose delay is over.
func (t *table) delayResets(cfg *Config, muted *chain) (chains []chain) {
	if cfg.ResetDelay == 0 {
		return nil
	}
	for i := range t.families {
		f := t.families[i].mirror()
		name, key := "delay_"+f.name, f.resetKey(tcpSequence)
		muted.rules = append(muted.rules, f.toVIP(jump(name))...)
		chains = append(chains, chain{name: name, rules: []phrase{
			rule(key, phrase{in(f.unknown, keyReg), notIn(f.delayed, keyReg), &expr.Verdict{Kind: expr.VerdictReturn}}),
			// In the other order, a second processor could find a new key in unknown alone.
			rule(key, phrase{insert(f.delayed, keyReg, cfg.ResetDelay), insert(f.unknown, keyReg, cfg.ResetDelay+unknownLife)},
				count(cntSilenced), drop()),
			count(cntUndelayed),
		}})
	}
	return chains
}

// exemptProbes returns rules for the input hook behind IPVS. They note the reset of another
// director's probe in advance, so that it passes at once: a probe is never retransmitted.
//
// A probe is a bare ACK without options, with a window of 64240 and with 0 as its IPv4
// identification or IPv6 flow label (saru/internal/saru/prober). A client's ACK that looks the same
// is merely reset without delay.
func (t *table) exemptProbes() (rules []phrase) {
	for i := range t.families {
		f := &t.families[i]
		if f.unknown == nil {
			continue
		}
		lengthAndID := []byte{0, 40, 0, 0}
		if !f.is4 {
			lengthAndID = []byte{0, 0, 0, 20}
		}
		rules = append(rules, f.toVIP(rule(
			l4(unix.IPPROTO_TCP), transport(12, 0x50, 0x10, 0xfa, 0xf0), matchBytes(networkHeader, 2, expr.CmpOpEq, lengthAndID...),
			f.resetKey(tcpAcknowledgement), phrase{insert(f.unknown, keyReg, probeLife)},
		))...)
	}
	return rules
}

// resetKey loads a key of the sets unknown and delayed at keyReg. It is flowKey with the
// number at an offset of the TCP header in place of the protocol.
func (f *family) resetKey(number uint32) phrase {
	key := f.flowKey()
	key[len(key)-1] = load(transportHeader, keyReg+f.packet.addrLen/2+2, number, 4)
	return key
}
