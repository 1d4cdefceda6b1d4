package api

import "fmt"

// NotifyStatus is the state of the programs of [notify].
type NotifyStatus struct {
	// Outcomes counts the programs' runs as "succeeded", "failed" or "dropped".
	Outcomes map[string]uint64 `json:"outcomes"`
	// Faults describes each program whose last run failed.
	Faults []string `json:"faults,omitempty"`
}

// AddFaults adds the faults of another share.
func (n *NotifyStatus) AddFaults(share int, other NotifyStatus) {
	for _, fault := range other.Faults {
		n.Faults = append(n.Faults, fmt.Sprintf("share %d: %s", share, fault))
	}
}
