package lanwatch

import (
	"net/netip"
	"slices"
	"time"
)

// A switch that floods may still drop the answers that name the shared MAC, as libvirt's filter
// no-arp-mac-spoofing does. So the directors send each other samples of those: see arp.SampleConn.
const (
	sampleInterval = time.Second
	// After quickSamples without flooding, slowSampleInterval applies, because a switch may log
	// each frame that it drops.
	quickSamples       = 8
	slowSampleInterval = 10 * time.Second
	// maxMissedSamples is how many samples in a row may be lost. A sample counts only if the vote
	// that tells of it arrives. So neither a switch's pause nor a spent budget looks like a filter.
	maxMissedSamples = 3
	// samplesPerAddr is the length of an address's turn. It lets the other directors vote on lost samples
	// before the next address has its turn.
	samplesPerAddr = maxMissedSamples + 3
)

// A sampleSchedule decides when this director sends its samples.
type sampleSchedule struct {
	lastSentAt time.Duration
	// sentInVain counts the samples since flooding was last in use or out of the question.
	sentInVain int
	// sentWhileFlooding selects the addresses. So one that has ended the flooding keeps its turn.
	sentWhileFlooding int
}

// sendIfDue calls send if samples are due, and reports whether they were sent.
func (s *sampleSchedule) sendIfDue(now time.Duration, c *floodVoteCounter, send func() bool) bool {
	if c.isLANFlooding || !c.allWantSamples {
		s.sentInVain = 0
	}
	interval := sampleInterval
	if s.sentInVain >= quickSamples {
		interval = slowSampleInterval
	}
	isDue := (now - s.lastSentAt).Round(floodVoteInterval) >= interval
	if !c.allWantSamples || !isDue || !send() {
		return false
	}
	s.lastSentAt = now
	s.sentInVain++
	if c.isLANFlooding {
		s.sentWhileFlooding++
	}
	return true
}

// A sampleRecord describes another director's samples of one address family.
type sampleRecord struct {
	hasArrived bool
	// missed counts the samples that were sent since the last one arrived.
	missed int
}

// addSample records that a director's sample has arrived.
func (c *floodVoteCounter) addSample(from string, is4 bool) {
	vote, known := c.voteByDirector[from]
	if !known {
		return
	}
	if is4 {
		vote.ipv4Samples = sampleRecord{hasArrived: true}
	} else {
		vote.ipv6Samples = sampleRecord{hasArrived: true}
	}
	c.voteByDirector[from] = vote
}

// findMissingSamples returns which samples of the other directors are dropped, or "", and whether
// a first one is still to come.
func (c *floodVoteCounter) findMissingSamples(others []string) (whyDropped string, isPending bool) {
	for _, name := range others {
		for _, vip := range c.sampledVIPs {
			record, messages := c.voteByDirector[name].ipv6Samples, "neighbour advertisements"
			if vip.Is4() {
				record, messages = c.voteByDirector[name].ipv4Samples, "ARP replies"
			}
			if record.missed > maxMissedSamples {
				return "the switch drops " + messages + " in which " + name + " names the shared MAC", false
			}
			if !record.hasArrived {
				isPending = true
			}
		}
	}
	return "", isPending
}

// chooseVIPs returns the address of each family whose turn it is. It prefers those in the interface's
// subnets, and then single addresses, because the others may be routed, and so be unknown to the switch.
func (s *sampleSchedule) chooseVIPs(vips, subnets []netip.Prefix) (chosen []netip.Addr) {
	for _, is4 := range []bool{true, false} {
		candidates := slices.DeleteFunc(slices.Clone(vips), func(v netip.Prefix) bool { return v.Addr().Is4() != is4 })
		if len(candidates) == 0 {
			continue
		}
		candidates = keepPreferred(candidates, func(v netip.Prefix) bool { return slices.ContainsFunc(subnets, v.Overlaps) })
		candidates = keepPreferred(candidates, netip.Prefix.IsSingleIP)
		turn := 0
		if candidates[0].IsSingleIP() {
			turn = s.sentWhileFlooding / samplesPerAddr
		}
		chosen = append(chosen, candidates[turn%len(candidates)].Addr())
	}
	return chosen
}

// keepPreferred deletes the addresses that are not preferred, unless none would remain.
func keepPreferred(vips []netip.Prefix, isPreferred func(netip.Prefix) bool) []netip.Prefix {
	if !slices.ContainsFunc(vips, isPreferred) {
		return vips
	}
	return slices.DeleteFunc(vips, func(v netip.Prefix) bool { return !isPreferred(v) })
}
