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
	return len(n.config().ResourceScripts) > 0 || n.hasMasterProgram()
}

// HasOnlyResources reports whether resources, and no other programs, may start the server.
func (n *Notifier) HasOnlyResources() bool {
	return len(n.config().ResourceScripts) > 0 && !n.hasMasterProgram()
}

// RunsNoServer reports whether no server here can have been started by a program since saru's
// start. The resources must be stopped. A server that a role's script has started could outlast the
// role, so with such a script this director must not have been MASTER yet.
func (n *Notifier) RunsNoServer() bool {
	if n.hasMasterProgram() && (n.hasBeenMaster.Load() || n.IsStarting()) {
		return false
	}
	return n.areResourcesStopped.Load()
}

func (n *Notifier) hasMasterProgram() bool {
	c := n.config()
	return c.ProgramByKey[roleMaster.configKey()] != nil || c.ProgramByKey["keepalived"] != nil || c.ProgramByKey["run"] != nil
}
