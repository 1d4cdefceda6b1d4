package setup

import (
	"net/netip"
	"slices"
	"strings"

	"saru/internal/checkd/loader/keepalived"
	checks "saru/internal/checkd/settings"
	"saru/internal/saru/settings"
)

const notifyHeader = "[share.notify]"

// An haResourceGroup is one line of heartbeat's file haresources: its virtual addresses, and
// the scripts whose work saru's daemons do not take over.
type resourceGroup struct {
	at        checks.FileLine
	addresses []virtualAddr
	scripts   []string
}

// assignPrograms gives resources and notify scripts to the shares that have their addresses.
func (p *clusterSpec) assignPrograms() {
	for _, g := range p.resourceGroups {
		s := p.shareWith(g.addresses)
		if len(s.resources) > 0 {
			p.Remarkf(g.at, "this line's resources now follow an earlier line's; to run them on another director, give them a [[share]] of their own")
		}
		s.resources = append(s.resources, g.scripts...)
		p.Remarkf(g.at, "the resources are a comment in %s, so that they never run twice; when heartbeat has stopped on all directors, remove the # and reload saru", saruFile)
	}
	for _, scripts := range p.scripts {
		var addresses []virtualAddr
		for _, a := range scripts.Addresses {
			host, _, _ := strings.Cut(a.Text, "/")
			if ip, err := netip.ParseAddr(host); err == nil {
				addresses = append(addresses, virtualAddr{Addr: ip})
			}
		}
		p.mergeScripts(&p.shareWith(addresses).scripts, scripts)
	}
}

// shareWith returns the first share that has one of the addresses. If none has, it returns the
// first share.
func (p *clusterSpec) shareWith(addresses []virtualAddr) *shareSpec {
	for _, s := range p.shares {
		for _, v := range addresses {
			if slices.Contains(s.addresses, v.Addr) || s.inside != nil && s.inside.Addr == v.Addr {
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
				p.Remarkf(c.At, "%s is a comment in %s: a BACKUP serves clients too; remove the # if the script allows that, or use --mode single", c.Keyword, saruFile)
			}
			p.remarkf(saruFile, "scripts run in the sandbox of saru.service, as root unless share.notify.user is set; that key needs the drop-in saru-notify.conf")
		}
	}
}

func (p *clusterSpec) renderNotify(t *tomlWriter, s *shareSpec) {
	if len(s.resources) > 0 {
		t.section(notifyHeader)
		t.WriteString("# When heartbeat has stopped on all directors, remove the next # and reload saru.\n")
		t.set("#resources", s.resources)
	}
	if len(s.scripts.Calls) == 0 {
		return
	}
	t.section(notifyHeader)
	for _, c := range s.scripts.Calls {
		key, isRoleScript := strings.CutPrefix(c.Keyword, "notify_")
		if !isRoleScript {
			key = "keepalived"
		}
		if p.Mode != settings.ModeSingle.String() {
			key = "#" + key
		}
		t.set(key, c.Command)
	}
	if t.set("instance", s.scripts.InstanceOrGroupName); s.scripts.IsSyncGroup {
		t.set("group", true)
	}
	t.set("user", s.scripts.Calls[0].User)
}
