package advertise

import (
	"fmt"
	"net/netip"
	"testing"
	"time"
)

type fakeSockets struct {
	isConnected, wasFound bool
	searches              int
}

func (s *fakeSockets) AreStillConnected() bool { return s.wasFound && s.isConnected }

func (s *fakeSockets) Search() (peers []netip.Addr, isListening bool, err error) {
	s.searches++
	s.wasFound = s.isConnected
	if s.isConnected {
		peers = append(peers, netip.MustParseAddr("10.1.1.1"))
	}
	return peers, false, nil
}

func TestSessionIsMissedOnlyWhereBGPIsSpoken(t *testing.T) {
	var w SessionWatch
	var sockets fakeSockets
	var lastPacketAt time.Time
	now := time.Unix(1e9, 0)
	for _, step := range []struct {
		name                                     string
		isConnected, getsPackets, othersSpeakBGP bool
		want                                     SessionState
		maxSearches                              int
	}{
		{"a start without BGP", false, false, false, SessionState{}, 60},
		{"no BGP for long", false, false, false, SessionState{}, 2},
		{"another way to get packets", false, true, true, SessionState{}, 2},
		{"a daemon that never started", false, false, true, SessionState{IsMissing: true, IsUnrouted: true}, 60},
		{"a session", true, false, true, SessionState{SpeaksBGP: true}, 2},
		{"a graceful restart", false, true, false, SessionState{SpeaksBGP: true, IsMissing: true}, 60},
		{"a dead daemon", false, false, false, SessionState{SpeaksBGP: true, IsMissing: true, IsUnrouted: true}, 60},
	} {
		sockets = fakeSockets{isConnected: step.isConnected}
		var got SessionState
		for range 60 {
			now = now.Add(time.Second)
			if step.getsPackets {
				lastPacketAt = now
			}
			got = w.Judge(now, lastPacketAt, step.othersSpeakBGP, &sockets)
		}
		if got != step.want || sockets.searches > step.maxSearches {
			t.Errorf("%s: %+v after %d searches, want %+v", step.name, got, sockets.searches, step.want)
		}
	}
}

func TestRareClientsShowARouteWithoutASession(t *testing.T) {
	for _, hadSession := range []bool{true, false} {
		var w SessionWatch
		var lastPacketAt time.Time
		for second := range int64(60) {
			now := time.Unix(1e9+second, 0)
			if second%5 == 0 {
				lastPacketAt = now
			}
			sockets := fakeSockets{isConnected: hadSession && second < 23}
			got := w.Judge(now, lastPacketAt, true, &sockets)
			if second >= 10 && (got.IsUnrouted || got.IsMissing && !hadSession) {
				t.Errorf("after %d s: %+v", second, got)
				break
			}
		}
	}
}

// A routing daemon closes a port scanner's connection at once.
func TestOnlyLastingConnectionMakesAPeer(t *testing.T) {
	for connectedSeconds, want := range map[int64]string{1: "[]", 10: "[10.1.1.1 is down]", 30: "[10.1.1.1 is up]"} {
		var w SessionWatch
		var now time.Time
		for second := range int64(30) {
			now = time.Unix(1e9+second, 0)
			w.Judge(now, now, false, &fakeSockets{isConnected: second < connectedSeconds})
		}
		if got := fmt.Sprint(w.ListPeers(now)); got != want {
			t.Errorf("after a connection of %d s the peers are %s, want %s", connectedSeconds, got, want)
		}
	}
}
