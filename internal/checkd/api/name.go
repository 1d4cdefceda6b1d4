package api

import (
	"fmt"
	"time"
)

// A Name is a DNS name that real servers come from. Its times and its error are those of
// this director's resolver.
type Name struct {
	Name         string    `json:"name"`
	Type         string    `json:"type"`               // Type is "A", "AAAA", "SRV+A" or "SRV+AAAA".
	Servers      int       `json:"servers"`            // A server counts once for each of its services.
	Rotating     bool      `json:"rotating,omitempty"` // The answers seem to be rotating subsets.
	Answered     time.Time `json:"answered,omitzero"`  // Answered is the time of the last complete answer.
	FailingSince time.Time `json:"failing_since,omitzero"`
	Error        string    `json:"error,omitempty"`
}

func (n *Name) print(p page) {
	state := "not answered yet"
	if !n.Answered.IsZero() {
		state = "answered " + clock(n.Answered)
	}
	if n.Rotating {
		state += ", in rotating subsets"
	}
	if n.Error != "" {
		state += fmt.Sprintf(", failing since %s", clock(n.FailingSince))
	}
	p.line("name\t%s (%s): %d servers, %s", n.Name, n.Type, n.Servers, state)
}
