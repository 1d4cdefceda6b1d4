package director

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/task"
	"saru/ipvs"
)

// A filling says how far keepalived, ldirectord or ipvsadm has filled IPVS for a share.
// A director whose IPVS is not filled would refuse its clients.
type filling uint8

const (
	filled     filling = iota // also of a share that needs no IPVS
	noServers                 // the director joins only if nobody else serves
	noServices                // it does not join, and gives away the share that it has
)

// waitsFor names what is missing, or returns "".
func (f filling) waitsFor() string {
	return [...]string{
		noServers: "waiting for a real server in IPVS: no virtual service of the share has one with a weight above 0",
		noServices: "waiting for virtual services in IPVS: it has none for share.addresses; " +
			`start keepalived or ldirectord, or use share.target = "local" if this machine answers clients itself`,
	}[f]
}

// fillingEvery is the time between two questions to IPVS, which reports no changes.
const fillingEvery = 200 * time.Millisecond

// A fillingReader reads a share's filling. While all is well it asks for one service only:
// there may be thousands.
type fillingReader struct {
	vips     []netip.Prefix
	services func() ([]ipvs.Service, error)
	dests    func(ipvs.Service) ([]ipvs.Dest, error)

	is    filling
	proof ipvs.Service // has a real server, if is == filled
	count int          // of the share's services when they were last listed
}

// read updates r.is. An error leaves it as it was.
func (r *fillingReader) read() error {
	if r.is == filled {
		if ok, err := r.hasServer(r.proof); ok || err != nil {
			return err
		}
	}
	all, err := r.services()
	if err != nil {
		return err
	}
	all = slices.DeleteFunc(all, r.foreign)
	grows := len(all) > r.count
	r.count = len(all)
	if len(all) == 0 || grows && r.is == noServices { // more may follow
		r.is = noServices
		return nil
	}
	for _, s := range all {
		ok, err := r.hasServer(s)
		if err != nil {
			return err
		}
		if ok {
			r.is, r.proof = filled, s
			return nil
		}
	}
	r.is = noServers
	return nil
}

// foreign reports whether a service is not the share's. A firewall mark may stand for
// any address of its family.
func (r *fillingReader) foreign(s ipvs.Service) bool {
	return !slices.ContainsFunc(r.vips, func(v netip.Prefix) bool {
		return v.Contains(s.Addr.Addr()) || s.FWMark != 0 && v.Addr().Is4() == (s.Family == unix.AF_INET)
	})
}

func (r *fillingReader) hasServer(s ipvs.Service) (bool, error) {
	all, err := r.dests(s)
	return slices.ContainsFunc(all, func(d ipvs.Dest) bool { return d.Weight > 0 }), err
}

// watchFilling reports the filling to the engine until ctx ends.
func (d *daemon) watchFilling(ctx context.Context) (err error) {
	c, err := ipvs.Dial()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	r := fillingReader{vips: d.settings.VIPs, services: c.Services, dests: c.Dests, is: noServices}
	for first := true; ; first = false {
		was := r.is
		if err := r.read(); err != nil {
			d.log.Debug("IPVS cannot be read", "err", err) // the reshaper warns
		}
		if is := r.is; is != was || first && r.count == 0 {
			if is != filled {
				d.log.Warn(is.waitsFor())
			}
			d.engine.post(ctx, func(now time.Duration) {
				d.engine.filling = is
				d.engine.rate(now)
			})
		}
		wait := fillingEvery
		if r.is != filled {
			wait = readServicesEvery / 2
		}
		if !task.Pause(ctx, wait) {
			return nil
		}
	}
}
