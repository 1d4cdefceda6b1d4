package render

import (
	"fmt"
	"slices"
	"strings"

	"saru/internal/base/lists"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/read/vrrp"
	"saru/internal/command/setup/script"
	"saru/internal/command/setup/spec"
)

// detachScriptsAfter exceeds the 3.6 s that keepalived leaves between BACKUP and MASTER at a
// start, so scripts that did not overlap there do not overlap here.
const detachScriptsAfter = "5s"

func renderNotifySection(c spec.Cluster, t *configdir.TOMLWriter, s *spec.Share, header string) {
	if len(s.Resources)+len(s.Scripts) == 0 && s.Mail == nil {
		return
	}
	t.WriteSectionHeader(header)
	if spec.MustNotRunTwice(s.Resources) {
		t.WriteString("# When heartbeat has stopped on all directors, remove the next # and reload saru.\n")
		t.WriteKey("#resources", s.Resources)
	} else {
		t.WriteKey("resources", s.Resources)
	}
	if len(s.Resources) > 0 {
		t.WriteKey("timeout", spec.ResourceTimeout)
	}
	renderMailKeys(t, s)
	if len(s.Scripts) == 0 {
		return
	}
	user := commonUser(s.Scripts)
	for _, keyword := range vrrp.NotifyKeywords {
		scripts := slices.DeleteFunc(slices.Clone(s.Scripts), func(r spec.RoleScript) bool { return r.Keyword != keyword })
		if len(scripts) == 0 {
			continue
		}
		key, isForOneRole := strings.CutPrefix(keyword, "notify_")
		if !isForOneRole {
			key = "keepalived"
		}
		if !c.ElectsOwner() {
			key = "#" + key
		}
		t.WriteKey(key, script.CombineScripts(scripts, user))
		if !isForOneRole {
			t.WriteKey("instance", scripts[0].Instance)
			if scripts[0].IsSyncGroup {
				t.WriteKey("group", true)
			} else {
				t.WriteKey("priority", scripts[0].Priority)
			}
		}
	}
	t.WriteKey("user", user)
	t.WriteKey("detach_after", detachScriptsAfter)
	t.WriteKey("keepalived_roles", true)
}

// commonUser returns the user of all scripts, or "" if they differ.
func commonUser(scripts []spec.RoleScript) string {
	if slices.ContainsFunc(scripts, func(c spec.RoleScript) bool { return c.User != scripts[0].User }) {
		return ""
	}
	return scripts[0].User
}

// renderMailKeys writes the keys of [share.notify] for mail that the share's scripts do not write.
func renderMailKeys(t *configdir.TOMLWriter, s *spec.Share) {
	if s.Mail == nil {
		return
	}
	t.WriteKey("mail", s.Mail.Recipients)
	t.WriteKey("mail_server", s.Mail.Server)
	t.WriteKey("mail_from", s.Mail.Sender)
	if !slices.ContainsFunc(s.Scripts, func(c spec.RoleScript) bool { return c.Keyword == "notify" }) {
		t.WriteKey("instance", s.Mail.Instance)
		if s.Mail.IsSyncGroup {
			t.WriteKey("group", true)
		}
	}
	if len(s.Scripts) == 0 {
		t.WriteKey("keepalived_roles", true)
	}
}

// A trackSection is a tracker with the name and the shares that it has on a director.
type trackSection struct{ name, keys string }

// renderTrackers writes each tracker once, with the shares and the directors that have it.
func renderTrackers(c spec.Cluster, t *configdir.TOMLWriter) {
	var sections []trackSection
	directorsOf := map[trackSection][]string{}
	directors := listDirectorsOfForms(c)
	for form, director := range directors {
		for _, section := range listTrackSections(c, form) {
			if directorsOf[section] == nil {
				sections = append(sections, section)
			}
			directorsOf[section] = append(directorsOf[section], director)
		}
	}
	for _, section := range sections {
		t.WriteSectionHeader(configdir.TrackSectionHeader)
		t.WriteKey("name", section.name)
		if len(directorsOf[section]) < len(directors) {
			t.WriteKey("directors", directorsOf[section])
		}
		t.WriteString(section.keys)
	}
}

// listTrackSections returns the trackers of one director, by its index in ListForms.
func listTrackSections(c spec.Cluster, form int) (all []trackSection) {
	var trackers []spec.Tracker
	sharesOf := map[spec.Tracker][]int{}
	for i, s := range c.Shares {
		for _, tracker := range s.ListForms()[form].Trackers {
			if sharesOf[tracker] == nil {
				trackers = append(trackers, tracker)
			}
			sharesOf[tracker] = lists.AppendUnique(sharesOf[tracker], i+1)
		}
	}
	isTaken := map[string]bool{}
	for _, tracker := range trackers {
		name := tracker.Name
		for n := 2; isTaken[name]; n++ {
			name = fmt.Sprintf("%s-%d", tracker.Name, n)
		}
		if name != tracker.Name && tracker.IsScript {
			c.Remarkf(spec.InSaruFile, "%s now runs once for each of its different weights, and the runs may overlap", tracker.Name)
		}
		isTaken[name] = true
		var t configdir.TOMLWriter
		t.WriteString(tracker.Keys)
		if len(sharesOf[tracker]) < len(c.Shares) {
			t.WriteKey("shares", sharesOf[tracker])
		}
		all = append(all, trackSection{name, t.String()})
	}
	return all
}

// listDirectorsOfForms returns the addresses of the directors, in the order of ListForms.
func listDirectorsOfForms(c spec.Cluster) []string {
	all := []string{""}
	if i := slices.IndexFunc(c.Directors, c.IsOwnAddr); i >= 0 {
		all[0] = c.Directors[i].String()
	}
	for _, p := range c.Source.Partners {
		all = append(all, p.Addr.String())
	}
	return all
}
