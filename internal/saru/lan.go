package saru

import (
	"context"
	"net"
	"net/netip"
	"time"

	"saru/internal/saru/prober"
	"saru/internal/saru/settings"
	"saru/internal/task"
	"saru/partition/bpf"
	"saru/partition/lan"
	"saru/partition/nft"
)

// announceEvery is how often the master announces the shared MAC. Stale ARP entries
// could otherwise live for hours.
const announceEvery = 30 * time.Second

// How often a new master announces itself again, and after how long each.
const (
	announceAgain      = 3
	announceAgainAfter = 100 * time.Millisecond
)

// openLAN takes this director's place on a LAN.
func (d *daemon) openLAN(device string, addresses []netip.Prefix, mac net.HardwareAddr, changes *lan.Changes) (*lan.LAN, error) {
	c := lan.Config{
		Interface: device, VIPs: addresses, MAC: mac, Own: d.settings.Mode.UsesOwnMAC(),
		Router:      d.settings.Inside != nil && addresses[0].Contains(d.settings.Inside.Address),
		NoRedirects: d.settings.Inside != nil && d.settings.Inside.Interface == d.settings.Interface,
		Changes:     changes,
		Answer:      func(netip.Addr) bool { return d.engine.Speaks() },
		Claimed:     d.claimed,
		Kept:        true, // by keeper
	}
	if d.settings.Mode.HasSingleOwner() {
		c.Speaks = func() bool { return d.engine.Speaks() }
	} else if d.settings.Mode == settings.ModeAuto {
		c.Flooded, c.Floods = d.settings.SharedMAC, func() bool { return d.trial.Floods() }
	}
	return lan.Open(c)
}

// claimed handles another host's claim that a virtual address is at mac.
func (d *daemon) claimed(addr netip.Addr, mac net.HardwareAddr) {
	switch {
	case !d.settings.Mode.UsesOwnMAC():
		d.watcher.Claimed(addr, mac)
	case time.Since(d.listening) >= d.settings.Lease: // until then the directors' MACs are unknown
		d.watcher.ClaimedUnlessDirector(addr, mac)
	}
}

// announceSoon starts a series of announcements. It never blocks.
func (d *daemon) announceSoon() {
	task.Wake(d.lead)
}

// announce announces the virtual addresses on the LAN while this node answers for them. It
// repeats a change, because a host that misses the frame keeps sending to the old MAC. In
// mode single nobody forwards these packets, so the repeats thin out only gradually.
func (d *daemon) announce(ctx context.Context) error {
	next := time.NewTimer(announceEvery)
	defer next.Stop()
	again, pause := 0, announceEvery
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-d.lead:
			again = announceAgain
		case <-next.C:
		}
		if d.engine.Speaks() {
			for _, l := range d.lans() {
				if err := l.Announce(); err != nil {
					d.log.Warn("cannot announce the virtual addresses", "on", l.String(), "err", err)
				}
			}
		}
		switch again--; {
		case again >= 0:
			pause = announceAgainAfter
		case d.settings.Mode.HasSingleOwner():
			pause = min(2*pause, announceEvery)
		default:
			pause = announceEvery
		}
		next.Reset(pause)
	}
}

// warnOfObstacles logs firewall rules that drop the share's packets, and networks too
// large to announce.
func (d *daemon) warnOfObstacles() {
	if d.filter == nil {
		return
	}
	all, err := nft.Obstacles(settings.TablePrefix, d.settings.Inside != nil)
	if err != nil {
		d.log.Warn("cannot read the firewall rules", "err", err)
	}
	for _, o := range all {
		d.log.Warn("a firewall rule may drop the share's packets", "where", o.Where, "effect", o.What)
	}
	tooLarge, err := d.lan.UnannouncedNetworks()
	if err != nil {
		d.log.Warn("cannot read the LAN's subnets", "err", err)
	}
	for _, v := range tooLarge {
		d.log.Warn("a virtual network on the LAN is too large to be announced when the master changes; "+
			"use a smaller one, or one outside of the LAN's subnet with a route via a single virtual address", "network", v)
	}
}

// diagnose looks for known causes of failed probes.
func (d *daemon) diagnose(ctx context.Context) prober.Diagnosis {
	drops, err := nft.PolicyObstacles(settings.TablePrefix, d.settings.Inside != nil)
	claims, _ := d.watcher.Claims.Recent(time.Now())
	own, _ := d.lan.VIPsOnInterface() // the keeper reports the error
	program, byProgram := d.filter.(*bpf.Filter)
	faults, _ := d.engine.Faults(ctx) // It fails only when ctx has ended.
	return prober.Diagnosis{
		Firewall: err == nil && len(drops) > 0,
		Faults:   faults,
		StaleVIP: len(claims)+len(own) > 0,
		Preceded: byProgram && program.Preceded(len(d.settings.ShareIDs)),
	}
}
