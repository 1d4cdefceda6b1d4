package main

import (
	"fmt"
	"testing"
	"time"

	"saru/test/need"
)

// countDatagramsPerHeartbeat returns how many datagrams a director sends for each of its heartbeats
// during the next two seconds.
func (l *lab) countDatagramsPerHeartbeat(n *node) float64 {
	read := func() (datagrams, heartbeats uint64) {
		st, err := n.status()
		l.must(err)
		for _, p := range st.HeartbeatPaths {
			if p.Name != "frame" {
				datagrams += p.MessagesSent
			}
		}
		return datagrams, st.Engine.LastHeartbeatNumber
	}
	datagramsBefore, heartbeatsBefore := read()
	time.Sleep(2 * time.Second)
	datagrams, heartbeats := read()
	return float64(datagrams-datagramsBefore) / float64(heartbeats-heartbeatsBefore)
}

// A steady cluster sends almost only frames. If those of one director are lost, the datagrams take
// over before any client notices.
func TestSteadyClusterFallsBackFromFramesToDatagrams(t *testing.T) {
	need.Native(t)
	l := newLab(t, 3, "")
	l.start()
	awaitOnePath := func() {
		l.eventually("the cluster sends on one path", func() string {
			if got := l.countDatagramsPerHeartbeat(l.nodes[0]); got > 0.5 {
				return fmt.Sprintf("%.1f datagrams for each heartbeat", got)
			}
			return ""
		})
	}
	awaitOnePath()
	stop := l.startTraffic()
	defer stop()
	mark := time.Now()
	l.dropAtSwitch("ingress", "ether type 0x88b5", l.nodes[1])
	// That is the group, two heartbeats and two acks.
	if got := l.countDatagramsPerHeartbeat(l.nodes[0]); got < 4 {
		t.Errorf("%.1f datagrams for each heartbeat while frames are lost, want 5", got)
	}
	l.checkSeamless("the frames of one director are lost", mark)
	l.stopDropping()
	awaitOnePath()
	l.checkNoDuplicates()
}
