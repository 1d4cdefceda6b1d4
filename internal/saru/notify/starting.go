package notify

// IsStarting reports whether the resources wait for their turn or are starting, or whether a
// role's script runs. The server that clients call may not be up until then.
func (n *Notifier) IsStarting() bool { return n.startingWorkers.Load() > 0 }

// markStarting makes IsStarting true until done is called.
func (n *Notifier) markStarting() (done func()) {
	n.startingWorkers.Add(1)
	return func() { n.startingWorkers.Add(-1) }
}
