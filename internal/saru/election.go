package saru

import (
	"context"
	"errors"
	"net"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/host/arp"
	"saru/internal/saru/host/floatingip"
	"saru/internal/saru/lease/engine"
	"saru/internal/saru/lease/transport"
	"saru/partition"
)

// An electionMode implements mode for a share that has no address, and only elects an owner.
type electionMode struct {
	basicMode
	// linkChecker is nil unless cluster.bind is on an Ethernet interface.
	linkChecker *arp.Port
}

func (m *electionMode) open(ctx context.Context, c *engine.Config) (context.Context, error) {
	c.Filter = emptyFilter{m.ownerNetwork}
	if err := m.checkLinkOfHeartbeats(); err != nil {
		m.log.Debug("the link is not checked", "err", err)
	} else {
		c.LinkChecker = m.linkChecker
	}
	return m.basicMode.open(ctx, c)
}

// checkLinkOfHeartbeats opens the link check on the interface of cluster.bind. It asks nobody unless
// the default router is there: the failure of a network for heartbeats alone must not depose every director.
func (m *electionMode) checkLinkOfHeartbeats() error {
	index, err := transport.FindInterfaceIndex(m.startSettings.BindAddr.Addr())
	if err != nil {
		return err
	}
	ifi, err := net.InterfaceByIndex(index)
	if err != nil {
		return err
	}
	c := m.configureARP(ifi.Name)
	c.NeedsRouter = true
	m.linkChecker, err = m.process.arpAgents.Open(c)
	return err
}

func (m *electionMode) tasks() []task.Task {
	if m.linkChecker == nil {
		return nil
	}
	return []task.Task{task.Func{Name: "link check", Do: m.linkChecker.Run}}
}

func (m *electionMode) close() error {
	if m.linkChecker == nil {
		return m.basicMode.close()
	}
	return errors.Join(m.basicMode.close(), m.linkChecker.Close())
}

// An emptyFilter is the engine.Filter of a share without an address. There are no packets to
// admit, but the owner's routes and rules follow its buckets as they do with any other filter.
type emptyFilter struct{ ownerNetwork *floatingip.Keeper }

func (f emptyFilter) Apply(_, established partition.Set) error {
	f.ownerNetwork.SetOwner(!established.Empty())
	return nil
}

func (f emptyFilter) Reset() error {
	f.ownerNetwork.AwaitReopening()
	return nil
}

func (emptyFilter) Arm(uint64) error                                   { return nil }
func (emptyFilter) Confirm(uint64) error                               { return nil }
func (emptyFilter) ArmShort(uint64, time.Duration) error               { return nil }
func (emptyFilter) ConfirmShort(uint64, time.Duration) error           { return nil }
func (emptyFilter) SuppressResets(*partition.Set, time.Duration) error { return nil }
func (emptyFilter) Verify() (bool, error)                              { return true, nil }
func (emptyFilter) Prepare(_, _ partition.Plan) error                  { return nil }
func (emptyFilter) Enter(partition.Stage) error                        { return nil }
func (emptyFilter) Overruns() uint64                                   { return 0 }
func (emptyFilter) Description() string                                { return "the empty filter" }
