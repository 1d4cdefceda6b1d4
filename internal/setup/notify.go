package setup

import (
	"net/netip"
	"slices"
	"strings"

	"saru/internal/checkd/loader/keepalived"
	checks "saru/internal/checkd/settings"
	"saru/internal/saru/settings"
)

const notifySectionHeader = "[share.notify]"

// An haResourceGroup is one line of heartbeat's file haresources: its virtual addresses, and
// the scripts whose work saru's daemons do not take over.
type haResourceGroup struct {
	location  checks.FileLine
	addresses []virtualAddr
	scripts   []string
}

// chooseModeForResources deals with resources, which run on one director only. If the directors
// answer clients themselves, the resources are what the clients need, so only that director may
// get clients. In other cases the operator must judge.
func (p *clusterSpec) chooseModeForResources() {
	switch single := settings.ModeSingle.String(); {
	case len(p.resourceGroups) == 0 || p.Mode == single:
	case p.Mode == "" && p.Target == targetLocal:
		p.Mode = single
		p.addRemarkf(saruFileName, "the mode is single, because the resources run on one director, and the clients need them")
	default:
		p.Remarkf(p.resourceGroups[0].location, "the resources will run on one director, while all directors get clients; if clients need them, use --mode single")
	}
}

// assignScriptsToShares gives resources and notify scripts to the shares that have their addresses.
func (p *clusterSpec) assignScriptsToShares() {
	for _, g := range p.resourceGroups {
		s := p.findShareByAddrs(g.addresses)
		if len(s.resourceScripts) > 0 {
			p.Remarkf(g.location, "this line's resources now follow an earlier line's; to run them on another director, give them a [[share]] of their own")
		}
		s.resourceScripts = append(s.resourceScripts, g.scripts...)
		p.Remarkf(g.location, "the resources are a comment in %s, so that they never run twice; when heartbeat has stopped on all directors, remove the # and reload saru", saruFileName)
	}
	for _, scripts := range p.notifyScripts {
		var addresses []virtualAddr
		for _, a := range scripts.Addresses {
			host, _, _ := strings.Cut(a.Text, "/")
			if ip, err := netip.ParseAddr(host); err == nil {
				addresses = append(addresses, virtualAddr{Addr: ip})
			}
		}
		p.mergeScripts(&p.findShareByAddrs(addresses).notifyScripts, scripts)
	}
}

// findShareByAddrs returns the first share that has one of the addresses. If none has, it returns the
// first share.
func (p *clusterSpec) findShareByAddrs(addresses []virtualAddr) *shareSpec {
	for _, s := range p.shares {
		for _, v := range addresses {
			if slices.Contains(s.virtualAddrs, v.Addr) || s.natInside != nil && s.natInside.Addr == v.Addr {
				return s
			}
		}
	}
	return p.shares[0]
}

// mergeScripts adds the scripts of from that fit into to, and makes a remark for each other
// one. A share has one script of each kind, and one user.
func (p *clusterSpec) mergeScripts(to *keepalived.NotifyScripts, from keepalived.NotifyScripts) {
	for _, c := range from.Calls {
		if c.User == "root" || c.User == "root:root" {
			// root is saru's own user, which needs no systemd drop-in.
			c.User = ""
		}
		switch _, err := settings.SplitCommandLine(c.Command); {
		case err != nil:
			p.Remarkf(c.At, "%s is not taken: %v", c.Keyword, err)
		case slices.ContainsFunc(to.Calls, func(had keepalived.NotifyCall) bool { return had.Keyword == c.Keyword }):
			p.Remarkf(c.At, "%s is not taken: its share has one already; call both from one script", c.Keyword)
		case len(to.Calls) > 0 && to.Calls[0].User != c.User:
			p.Remarkf(c.At, "%s is not taken: its share's scripts run as another user", c.Keyword)
		default:
			if to.Calls = append(to.Calls, c); c.Keyword == "notify" {
				to.InstanceOrGroupName, to.IsSyncGroup = from.InstanceOrGroupName, from.IsSyncGroup
			}
			if p.Mode != settings.ModeSingle.String() {
				p.Remarkf(c.At, "%s is a comment in %s: a BACKUP serves clients too; remove the # if the script allows that, or use --mode single", c.Keyword, saruFileName)
			}
			p.addRemarkf(saruFileName, "scripts run in the sandbox of saru.service, as root unless share.notify.user is set; that key needs the drop-in saru-notify.conf")
		}
	}
}

func (p *clusterSpec) renderNotifySection(t *tomlWriter, s *shareSpec) {
	if len(s.resourceScripts) > 0 {
		t.writeSectionHeader(notifySectionHeader)
		t.WriteString("# When heartbeat has stopped on all directors, remove the next # and reload saru.\n")
		t.writeKey("#resources", s.resourceScripts)
	}
	if len(s.notifyScripts.Calls) == 0 {
		return
	}
	t.writeSectionHeader(notifySectionHeader)
	for _, c := range s.notifyScripts.Calls {
		key, isRoleScript := strings.CutPrefix(c.Keyword, "notify_")
		if !isRoleScript {
			key = "keepalived"
		}
		if p.Mode != settings.ModeSingle.String() {
			key = "#" + key
		}
		t.writeKey(key, c.Command)
	}
	if t.writeKey("instance", s.notifyScripts.InstanceOrGroupName); s.notifyScripts.IsSyncGroup {
		t.writeKey("group", true)
	}
	t.writeKey("user", s.notifyScripts.Calls[0].User)
}
