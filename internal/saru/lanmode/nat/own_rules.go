package nat

import (
	"context"
	"log/slog"
	"time"

	"saru/internal/base/task"
	"saru/internal/kernel/sysctl"
	"saru/internal/saru/fault"
)

// ownRulesInterval is long because a check may read all real servers.
const ownRulesInterval = 5 * time.Second

// OwnRules looks after a share whose operator has turned on net.ipv4.vs.conntrack, as each rule that
// translates IPVS's clients needs.
type OwnRules struct {
	Log    *slog.Logger
	Claims *sysctl.Claims
	// LacksCommonGateway is set if all directors serve, and the share has no [share.inside]. Replies then
	// find their director only if it masquerades the clients.
	LacksCommonGateway bool
	HasNATServer       func() (bool, error)
	SetFault           func(context.Context, fault.Fault)

	isLiberalClaimed bool
}

// Run checks the share until ctx ends.
func (o *OwnRules) Run(ctx context.Context) error {
	for last := ""; ; {
		if f := o.check(); f.Message != last {
			last = f.Message
			o.SetFault(ctx, f)
		}
		if !task.AwaitNextPeriod(ctx, ownRulesInterval) {
			return nil
		}
	}
}

func (o *OwnRules) check() fault.Fault {
	f := fault.Fault{Source: fault.SourceRealServers, Subject: "nat"}
	if !sysctl.IsOn(sysctl.IPVSConntrack) {
		return f
	}
	isLiberal := sysctl.IsOn(keyLiberalTCP)
	if o.isLiberalClaimed && isLiberal {
		return f
	}
	// WatchReadiness reports an IPVS that cannot be read.
	if hasNATServer, _ := o.HasNATServer(); !hasNATServer {
		return f
	}
	if o.LacksCommonGateway {
		f.Impact = "each start, drain or stop of a director ends connections"
		f.Message = "all directors serve, and the real servers behind NAT have no gateway that they share"
		f.Remedy = "run 'saru init' with --full_nat or --gateway; see guide-nat.md"
		return f
	}
	err := o.Claims.Set(keyLiberalTCP, "1")
	o.isLiberalClaimed = err == nil
	switch {
	case isLiberal:
	case err != nil:
		f.Impact = "connections that return to it would hang"
		f.Message = "with net.ipv4.vs.conntrack = 1, connection tracking must be liberal: " + err.Error()
		f.Remedy = "set net.netfilter.nf_conntrack_tcp_be_liberal to 1"
	default:
		o.Log.Info("turned on net.netfilter.nf_conntrack_tcp_be_liberal, so that connections under NAT can return to this director")
	}
	return f
}
