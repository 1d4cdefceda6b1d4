package lanwatch

import (
	"testing"
	"time"
)

func TestStoppedDirectorWithTranslatingBridgePreventsFlooding(t *testing.T) {
	for _, translates := range []bool{false, true} {
		c := floodVoteCounter{voteLifetime: time.Second, voteByDirector: map[string]floodVote{}}
		c.add(0, floodVote{From: "d3", HasTranslatingBridge: translates})
		floodsAt := func(now time.Duration) bool {
			c.add(now, floodVote{From: "d2", ReceivesAllVotes: true})
			_, whyNot := c.countVotes(now, []string{"d2"}, false)
			return whyNot == ""
		}
		if floodsAt(time.Hour) == translates {
			t.Errorf("translates = %t, and after an hour floods = %[1]t", translates)
		}
		if !floodsAt(bridgeVoteLifetime + time.Hour) {
			t.Errorf("translates = %t, and the vote never expires", translates)
		}
	}
}
