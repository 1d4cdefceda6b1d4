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

// A serviceLister is an ipvs.Client.
type serviceLister interface {
	Services() ([]ipvs.Service, error)
	Dests(ipvs.Service) ([]ipvs.Dest, error)
	Close() error
}

// A fillingReader reads a share's filling. While all is well it asks for one service only:
// there may be thousands.
type fillingReader struct {
	vips []netip.Prefix
	dial func() (serviceLister, error)
	ipvs serviceLister // nil until the next read

	is    filling
	proof ipvs.Service // has a real server, if is == filled
	count int          // of the share's services when they were last listed
}

// read updates r.is. An error leaves it as it was, and the next read connects again: a
// reloaded ip_vs has a new netlink family (genl_register_family in net/netlink/genetlink.c).
func (r *fillingReader) read() error {
	if r.ipvs == nil {
		c, err := r.dial()
		if err != nil {
			return err
		}
		r.ipvs = c
	}
	if err := r.update(); err != nil {
		return errors.Join(err, r.close())
	}
	return nil
}

func (r *fillingReader) close() (err error) {
	if r.ipvs != nil {
		err, r.ipvs = r.ipvs.Close(), nil
	}
	return err
}

func (r *fillingReader) update() error {
	if r.is == filled {
		if ok, err := r.hasServer(r.proof); ok || err != nil {
			return err
		}
	}
	all, err := r.ipvs.Services()
	if err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(s ipvs.Service) bool { return !isServiceOf(r.vips, s) })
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

// isServiceOf reports whether a service is a share's. A firewall mark may stand for
// any address of its family.
func isServiceOf(vips []netip.Prefix, s ipvs.Service) bool {
	return slices.ContainsFunc(vips, func(v netip.Prefix) bool {
		return v.Contains(s.Addr.Addr()) || s.FWMark != 0 && v.Addr().Is4() == (s.Family == unix.AF_INET)
	})
}

func (r *fillingReader) hasServer(s ipvs.Service) (bool, error) {
	all, err := r.ipvs.Dests(s)
	return slices.ContainsFunc(all, func(d ipvs.Dest) bool { return d.Weight > 0 }), err
}

// watchFilling reports the filling to the engine until ctx ends.
func (d *daemon) watchFilling(ctx context.Context) (err error) {
	r := fillingReader{vips: d.settings.VIPs, dial: func() (serviceLister, error) { return ipvs.Dial() }, is: noServices}
	defer func() { err = errors.Join(err, r.close()) }()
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
