package notify

// IsStarting reports whether the resources wait for their turn or are starting, or whether a
// role's script runs. The server that clients call may not be up until then.
func (n *Notifier) IsStarting() bool { return n.startingWorkers.Load() > 0 }

// markStarting makes IsStarting true until done is called.
func (n *Notifier) markStarting() (done func()) {
	n.startingWorkers.Add(1)
	return func() { n.startingWorkers.Add(-1) }
}

// MayStartServer reports whether a program runs when this director gets the share. It may be
// the one that starts the server.
func (n *Notifier) MayStartServer() bool {
	c := n.config()
	hasMasterProgram := c.ProgramByKey[roleMaster.configKey()] != nil || c.ProgramByKey["keepalived"] != nil || c.ProgramByKey["run"] != nil
	return hasMasterProgram || len(c.ResourceScripts) > 0
}
