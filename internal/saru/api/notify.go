package api

import "fmt"

// NotifyStatus is the state of the programs of [notify].
type NotifyStatus struct {
	Outcomes map[string]uint64 `json:"outcomes"`         // "succeeded", "failed", "dropped"
	Faults   []string          `json:"faults,omitempty"` // of programs whose last run failed
}

// AddFaults adds the faults of another share.
func (n *NotifyStatus) AddFaults(share int, other NotifyStatus) {
	for _, fault := range other.Faults {
		n.Faults = append(n.Faults, fmt.Sprintf("share %d: %s", share, fault))
	}
}
