package ambient

import (
	"slices"
	"time"
)

const (
	// alarmLag is how long level 2 may outlast the last failure of a client.
	alarmLag = 10 * time.Second
	// alarmLead is how long level 2 may precede the first, because a poll and a client take time.
	alarmLead = time.Second
)

// A Poll is what the directors said at one time.
type Poll struct {
	At time.Duration
	// Answers is indexed by Role.
	Answers []Answer
}

// An Answer is one director's part of a poll.
type Answer struct {
	// Level is that of 'saru health', and Reason explains it.
	Level  int
	Reason string
	// Buckets is a bitmap of the buckets in which the director takes new clients.
	Buckets [32]byte
}

// findSoleHolder returns the role that has a bucket, or -1 if none or several do.
func (p Poll) findSoleHolder(bucket int) int {
	holds := func(a Answer) bool { return a.Buckets[bucket/8]&(1<<(bucket%8)) != 0 }
	first := slices.IndexFunc(p.Answers, holds)
	if slices.ContainsFunc(p.Answers[first+1:], holds) {
		return -1
	}
	return first
}

// FindMoves returns the times of the polls at which some clients had another director than before.
// A standby that only claims them beside their holder, as in a split LAN, has moved nothing.
func FindMoves(polls []Poll) (moves []time.Duration) {
	holders := slices.Repeat([]int{-1}, 8*len(Answer{}.Buckets))
	for _, p := range polls {
		for bucket, before := range holders {
			now := p.findSoleHolder(bucket)
			if now < 0 {
				continue
			}
			if before >= 0 && now != before {
				moves = append(moves, p.At)
			}
			holders[bucket] = now
		}
	}
	return slices.Compact(moves)
}

// An Alarm is an answer with level 2.
type Alarm struct {
	At     time.Duration
	Role   Role
	Reason string
}

// FindFalseAlarms returns the answers with level 2 while all clients were served. failures has the
// times of the requests that failed.
func (r Record) FindFalseAlarms(polls []Poll, failures []time.Duration) (alarms []Alarm) {
	for _, p := range polls {
		for role, answer := range p.Answers {
			alarm := Alarm{p.At, Role(role), answer.Reason}
			if answer.Level >= 2 && !r.justifies(alarm, failures) {
				alarms = append(alarms, alarm)
			}
		}
	}
	return alarms
}

func (r Record) justifies(a Alarm, failures []time.Duration) bool {
	follows := func(from, until time.Duration) bool { return from-alarmLead <= a.At && a.At <= until+alarmLag }
	traits := r.Kind.Traits()
	// Clients that make no requests are cut off by such an event too.
	isOutage := traits.Harm != HarmsNobody && !traits.IsInstant
	isDead := slices.Contains(traits.Kills, a.Role)
	if (isOutage || isDead) && follows(r.Began, r.Repaired) {
		return true
	}
	// A director's death fails its clients until the takeover.
	if len(traits.Kills) > 0 && follows(r.Began, r.Began) {
		return true
	}
	return slices.ContainsFunc(failures, func(at time.Duration) bool { return follows(at, at) })
}
