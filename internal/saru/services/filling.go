package services

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"saru/internal/saru/fault"
	"saru/internal/task"
	"saru/ipvs"
)

// A Filling says how far keepalived, ldirectord or ipvsadm has filled IPVS for a share.
// A director whose IPVS is not filled would refuse its clients.
type Filling uint8

// The fillings, from best to worst.
const (
	Filled     Filling = iota // also of a share that needs no IPVS
	NoServers                 // the director joins only if nobody else serves
	NoServices                // it does not join, and gives away the share that it has
)

// Fault returns the fault of a director whose IPVS is in this state. It has no message if
// IPVS is ready.
func (f Filling) Fault() fault.Fault {
	switch f {
	case NoServers:
		return fault.Fault{
			Source: fault.IPVS, Effect: fault.Warn, Join: fault.JoinIfAlone,
			Message: "waiting for a real server in IPVS: no virtual service of the share has one with a weight above 0",
		}
	case NoServices:
		return fault.Fault{
			Source: fault.IPVS, Effect: fault.Degrade, Kind: fault.Outage, Join: fault.JoinNever,
			Message: "waiting for virtual services in IPVS: it has none for share.addresses",
			Remedy:  `start keepalived or ldirectord, or use share.target = "local" if this machine answers clients itself`,
		}
	}
	return fault.Fault{Source: fault.IPVS}
}

// fillingEvery is the time between two questions to IPVS, which reports no changes.
const fillingEvery = 200 * time.Millisecond

// A fillingReader reads a share's filling. While all is well it asks for one service only:
// there may be thousands.
type fillingReader struct {
	lister
	vips []netip.Prefix

	is    Filling
	proof ipvs.Service // has a real server, if is == filled
	count int          // of the share's services when they were last listed
}

// read updates r.is. An error leaves it as it was.
func (r *fillingReader) read() error { return r.use(r.update) }

func (r *fillingReader) update() error {
	if r.is == Filled {
		if ok, err := r.hasServer(r.proof); ok || err != nil {
			return err
		}
	}
	all, err := r.ipvs.Services()
	if err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(s ipvs.Service) bool { return !IsServiceOf(r.vips, s) })
	grows := len(all) > r.count
	r.count = len(all)
	if len(all) == 0 || grows && r.is == NoServices { // more may follow
		r.is = NoServices
		return nil
	}
	for _, s := range all {
		ok, err := r.hasServer(s)
		if err != nil {
			return err
		}
		if ok {
			r.is, r.proof = Filled, s
			return nil
		}
	}
	r.is = NoServers
	return nil
}

func (r *fillingReader) hasServer(s ipvs.Service) (bool, error) {
	all, err := r.ipvs.Dests(s)
	return slices.ContainsFunc(all, func(d ipvs.Dest) bool { return d.Weight > 0 }), err
}

// WatchFilling reports the fault of a share's IPVS at each change, until ctx ends.
func WatchFilling(ctx context.Context, log *slog.Logger, vips []netip.Prefix, report func(context.Context, fault.Fault)) (err error) {
	r := fillingReader{vips: vips, lister: lister{dial: dialIPVS}, is: NoServices}
	defer func() { err = errors.Join(err, r.close()) }()
	for first := true; ; first = false {
		was := r.is
		if err := r.read(); err != nil {
			log.Debug("cannot read IPVS", "err", err) // the Follower warns
		}
		if is := r.is; is != was || first && r.count == 0 {
			if is != Filled {
				log.Warn(is.Fault().Text())
			}
			report(ctx, is.Fault())
		}
		wait := fillingEvery
		if r.is != Filled {
			wait = ReadEvery / 2
		}
		if !task.Pause(ctx, wait) {
			return nil
		}
	}
}
