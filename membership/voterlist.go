package membership

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// countVoterDifferences returns how many voters only one of two lists has. If that is at most
// one, then any majority of one list and any majority of the other share a voter.
func countVoterDifferences(a, b []NodeID) (n int) {
	for _, v := range a {
		if !slices.Contains(b, v) {
			n++
		}
	}
	for _, v := range b {
		if !slices.Contains(a, v) {
			n++
		}
	}
	return n
}

// SetVoters replaces Config.Voters while buckets are open. It refuses a list that differs in more
// than one voter from the present one, or from that of a node in contact. It also refuses a list
// under which this node would lose its majority. It cannot change the quorum policy.
func (c *Core) SetVoters(now time.Duration, voters []NodeID) error {
	c.beginInput(now)
	defer c.finishInput()
	voters = slices.Compact(slices.Sorted(slices.Values(voters)))
	switch {
	case slices.Equal(voters, c.cfg.Voters):
		return nil
	case len(voters) == 0 || len(voters) > MaxNodes || !c.usesMajorityQuorum():
		return errors.New("the quorum policy cannot change at run time")
	case countVoterDifferences(voters, c.cfg.Voters) > 1:
		return errors.New("more than one voter has changed; add or remove one, reload all nodes, and then change the next")
	}
	for _, p := range c.peers {
		if c.isInContact(p) && countVoterDifferences(voters, p.heartbeat.Voters) > 1 {
			return fmt.Errorf("%s has not followed the last change of the voters; reload it first", c.nameOf(p.id))
		}
	}
	old := c.cfg.Voters
	hadQuorum := c.hasQuorum()
	c.cfg.Voters = voters
	if hadQuorum && !c.hasQuorum() {
		c.cfg.Voters = old
		return errors.New("no majority of these voters is heard; start the missing ones first")
	}
	return nil
}
