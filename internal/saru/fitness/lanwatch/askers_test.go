package lanwatch

import (
	"testing"
	"time"
)

func TestOnlyHostThatKeepsAskingGetsOwnMAC(t *testing.T) {
	// A request is a broadcast (b) or goes to the shared MAC (s). An answer names that or the own MAC (o).
	for _, c := range []struct {
		pause             time.Duration
		requests, answers string
	}{
		{time.Second, "bbbbbb", "ssosso"},
		{2 * time.Second, "bbb", "sso"},
		{time.Minute, "bbbb", "ssss"},
		{time.Millisecond, "bbbb", "ssss"},
		{time.Second, "bsss", "ssss"},
		{time.Second, "bbsbbb", "ssssso"},
	} {
		var table askerTable
		now := time.Unix(1, 0)
		for i, request := range c.requests {
			now = now.Add(c.pause)
			if isOwn := table.noteRequest(now, asker{}, request == 's'); isOwn != (c.answers[i] == 'o') {
				t.Errorf("%s, %v apart: answer %d names the own MAC: %t", c.requests, c.pause, i+1, isOwn)
			}
		}
	}
}

func TestNumberOfAskersIsBounded(t *testing.T) {
	var table askerTable
	for i := range 2 * maxAskers {
		table.noteRequest(time.Unix(1, 0), asker{mac: [6]byte{byte(i), byte(i >> 8)}}, false)
	}
	if n := len(table.seriesByAsker); n > maxAskers {
		t.Errorf("%d askers are stored", n)
	}
}
