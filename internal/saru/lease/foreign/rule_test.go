package foreign

import (
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"
)

const testLease = 300 * time.Millisecond

func addrOf(i int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 9, 0, byte(i + 2)}), 7946)
}

func at(d time.Duration) time.Time { return time.Unix(1e9, 0).Add(d) }

func TestNewcomerStaysOutWhileTheListedClusterServes(t *testing.T) {
	listed := []Director{{addrOf(0), OtherKey}}
	r := newStartRule(addrOf(1), testLease)
	for _, step := range []struct {
		what       string
		second     time.Duration
		running    []Director
		isAnswered bool
		want       decision
	}{
		{"a host that is not listed answers", 0, nil, true, mayJoin},
		{"the listed cluster serves", 1, listed, true, staysOut},
		{"a day later", 86400, listed, true, staysOut},
		{"during a failover there", 86403, nil, false, staysOut},
		{"a director that is not listed has taken over", 86404, nil, true, staysOut},
		{"that director goes on", 86500, nil, true, staysOut},
		{"the cluster is gone", 86507, nil, false, mayJoin},
		{"any host answers afterwards", 86508, nil, true, mayJoin},
	} {
		if got := r.decide(at(step.second*time.Second), survey{step.running, step.isAnswered, true}); got != step.want {
			t.Errorf("%s: decision %d, want %d", step.what, got, step.want)
		}
	}
}

// Directors with a key each start at random times, and some are ready late or never. Exactly one
// must come to serve.
func TestOneOfSeveralForeignDirectorsServes(t *testing.T) {
	const step, never = 50 * time.Millisecond, time.Hour
	type director struct {
		rule                                     *startRule
		startsAt, readyAt, nextSurveyAt, joinsAt time.Duration
		isReleased                               bool
	}
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
		all := make([]director, 2+random.IntN(4))
		for i := range all {
			d := &all[i]
			d.rule, d.joinsAt = newStartRule(addrOf(i), testLease), never
			d.startsAt = upTo([]time.Duration{time.Second, 30 * time.Second}[seed%2])
			d.nextSurveyAt = d.startsAt
			d.readyAt = d.startsAt + 300*time.Millisecond + upTo([]time.Duration{step, time.Minute, time.Minute}[seed%3])
		}
		if seed%5 == 0 {
			all[0].readyAt = never
		}
		for now := time.Duration(0); now < 3*time.Minute; now += step {
			for i := range all {
				d := &all[i]
				if now >= d.nextSurveyAt {
					var running []Director
					isAnswered := false
					for j, other := range all {
						if j != i && now >= other.startsAt {
							running = append(running, Director{addrOf(j), OtherKey})
							isAnswered = isAnswered || now > other.joinsAt+time.Second
						}
					}
					d.isReleased = d.rule.decide(at(now), survey{running, isAnswered, true}) == mayJoin
					d.nextSurveyAt = now + 800*time.Millisecond + upTo(600*time.Millisecond)
				}
				if d.isReleased && now >= d.readyAt {
					d.joinsAt = min(d.joinsAt, now)
				}
			}
		}
		serving := 0
		for _, d := range all {
			if d.joinsAt != never {
				serving++
			}
		}
		if serving != 1 {
			t.Errorf("seed %d: %d of %d directors serve", seed, serving, len(all))
		}
	}
}

// Hosts at two listed addresses appear so that it is never this director's turn.
func TestChangingHostsCannotPutTheTurnOffForEver(t *testing.T) {
	r := newStartRule(addrOf(1), testLease)
	lower, higher := Director{addrOf(0), OtherKey}, Director{addrOf(2), OtherKey}
	r.decide(at(0), survey{running: []Director{lower, higher}})
	for elapsed := time.Duration(0); elapsed <= 4*minTurnLength; elapsed += time.Second {
		running := []Director{lower, higher}[elapsed/minTurnLength%2:][:1]
		if r.decide(at(firstTurnDelay+elapsed), survey{running: running}) == mayJoin {
			return
		}
	}
	t.Error("the director still waits")
}

// Some host goes on answering for the virtual address after the listed director has gone.
func TestAnswersAloneKeepNobodyOut(t *testing.T) {
	for name, c := range map[string]struct {
		surveys         int
		hearsHeartbeats bool
	}{
		"a real server answers":               {surveys: 5},
		"a peer looked foreign as it stopped": {surveys: 1, hearsHeartbeats: true},
	} {
		r := newStartRule(addrOf(1), testLease)
		var d decision
		for i := range 15 {
			s := survey{isAnswered: true, hearsHeartbeats: c.hearsHeartbeats}
			if i < c.surveys {
				s.running = []Director{{addrOf(0), OtherClusterName}}
			}
			d = r.decide(at(time.Duration(i)*time.Second), s)
		}
		if d != mayJoin {
			t.Errorf("%s: decision %d", name, d)
		}
	}
}
