package routedmode

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/fault"
	"saru/internal/saru/fitness/handshake"
	"saru/internal/saru/fitness/prober"
	"saru/internal/saru/fitness/proberules"
	"saru/internal/saru/settings"
)

// A selfProbeState is what this director's probes of itself have shown.
type selfProbeState struct {
	proberules.SelfRecord
	// failure is the message of a fault that keeps a starting director from being ready.
	failure string
	// sources lists the addresses whose connections syncd need not mirror.
	sources []netip.Addr
}

// probeSelf sends a round of probes each second while the director has something to serve, and
// reports their fault, until ctx ends.
func (m *Mode) probeSelf(ctx context.Context) error {
	p := prober.SelfProber{Services: m.Host.ServiceReader.Services}
	defer p.Close()
	var state selfProbeState
	var check handshake.ProbeCheck
	for reported := (fault.Fault{Source: fault.SourceProbes}); ; {
		mode, interval := m.loadShareSettings().ProbeMode, time.Second
		switch {
		case mode == settings.ProbeOff:
			state.SelfRecord = proberules.SelfRecord{IsDecided: true}
		case !m.canBeProbed.Load():
			state.SelfRecord, interval = proberules.SelfRecord{}, routeDecisionInterval
		default:
			round, err := p.Probe(m.Settings.Load())
			if err != nil {
				// A lack of sockets says nothing about the clients' path.
				m.Log.Debug("cannot send probes", "err", err)
				state.IsDecided = true
				break
			}
			state.Add(round.Results)
			if len(round.Results) > 0 && !state.IsAnswered {
				m.Handshakes.Sampler.WatchClosely()
			}
			if slices.ContainsFunc(round.Sources, func(a netip.Addr) bool { return !slices.Contains(state.sources, a) }) {
				state.sources = round.Sources
			}
		}
		f := describeSelfProbeFault(state.FailingTarget, m.Settings.Start.UsesIPVS)
		state.failure = ""
		now := time.Now()
		check.NoteProbes(now, f.IsActive())
		switch {
		case f.IsActive() && check.IsOutrankedBy(m.sumUpClientsLike(state.FailingTarget), now):
			f.FailsClients = false
			f.Impact, f.Remedy = fault.ImpactOfBlockedProbes, fault.RemedyForBlockedProbes
			f.Message = "its own probes are blocked, while clients are answered"
		case mode == settings.ProbeAndReportOnly:
			state.IsDecided = true
		case !f.IsActive():
		case m.wasReady.Load():
			f.Harm = fault.HarmLasting
		default:
			// A director that has never served need not prove itself for long.
			f.JoinRule, state.failure = fault.JoinIfAlone, f.Message
		}
		if f != reported {
			reported = f
			m.Engine.SetFault(ctx, f)
		}
		m.selfProbe.Store(new(state))
		if !task.AwaitNextPeriod(ctx, interval) {
			return nil
		}
	}
}

// sumUpClientsLike returns the facts of the services for which a target of the probes stands.
func (m *Mode) sumUpClientsLike(target netip.AddrPort) handshake.Facts {
	usesIPVS := m.Settings.Start.UsesIPVS
	return m.Handshakes.Findings().SumUp(func(service netip.AddrPort) bool {
		isProbed := usesIPVS || service.Port() != 0
		return isProbed && service.Addr().Is4() == target.Addr().Is4()
	})
}

// describeSelfProbeFault returns the fault for a target that does not answer, or its end if there is none.
func describeSelfProbeFault(target netip.AddrPort, usesIPVS bool) fault.Fault {
	f := fault.Fault{Source: fault.SourceProbes}
	if !target.IsValid() {
		return f
	}
	f.FailsClients = true
	f.Impact = "its clients may get nothing"
	f.Message = "its own connections to " + target.String() + " are not answered"
	f.Remedy = "start the server, or correct share.probe_ports"
	if usesIPVS {
		f.Remedy = "look at the tunnel to the real servers, and at firewalls on the way there and back"
	}
	return f
}

// ListProbeSources returns the addresses whose connections syncd need not mirror.
func (m *Mode) ListProbeSources() []netip.Addr { return m.selfProbe.Load().sources }
