package setup

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"saru/internal/base/printable"
	"saru/internal/config"
	"saru/internal/interdaemon/families"
	"saru/internal/saru/settings"
)

func (cs *clusterSpec) render(dir string) (files Files, err error) {
	files = Files{saruFileName: cs.renderSaruTOML(filepath.Join(dir, keyFileName))}
	if cs.Target == targetLocal {
		if cs.syncDaemon.Interface != "" {
			cs.addRemarkf(saruFileName, "the IPVS sync daemon is not taken, because the directors answer clients themselves; if another program fills IPVS, use --target ipvs")
		}
		return files, nil
	}
	if files[syncdFileName], err = cs.renderSyncdTOML(); err != nil || len(cs.services) == 0 {
		return files, err
	}
	// This is no error, since the module may be installed before the start.
	if err := families.RefuseMixed(cs.services); err != nil {
		cs.addTaskf(inFile(checkdFileName), "%v", err)
	}
	files[checkdFileName], err = cs.renderCheckdTOML()
	return files, err
}

func (cs *clusterSpec) renderSaruTOML(key string) []byte {
	t := newTOMLWriter(saruFileName)
	if cs.needsDropIn() {
		t.WriteString(dropInRequest)
	}
	t.writeSectionHeader("[cluster]")
	t.writeKey("name", cs.ClusterName)
	t.writeKey("bind", settings.BindAuto)
	t.writeKey("join", cs.listJoinEntries())
	t.writeKey("key_file", key)
	t.writeKey("ping", printable.Strings(cs.pingNodes))
	for i, s := range cs.shares {
		if len(cs.shares) == 1 {
			t.writeSectionHeader("[share]")
		} else {
			t.writeSectionHeader("[[share]]")
			t.writeKey("id", i+1)
		}
		cs.renderShare(t, s)
		cs.renderNotifySection(t, s, notifySectionHeader)
		cs.renderOverrides(t, s)
	}
	cs.renderTrackers(t)
	cs.renderTiming(t)
	if cs.Target != targetLocal {
		daemons := []string{"syncd"}
		if len(cs.services) > 0 {
			daemons = append(daemons, "checkd")
		}
		t.writeSectionHeader("[control]")
		t.writeKey("expect", daemons)
		if addrs := cs.listUnmatchedAddrs(); len(addrs) > 0 {
			t.WriteString("# These have no service, or a service but no share. saru reports any other such address.\n")
			t.writeList("unmatched", addrs)
		}
	}
	return t.Bytes()
}

func (cs *clusterSpec) renderTiming(t *tomlWriter) {
	needsLease := !cs.isRouted() || slices.ContainsFunc(cs.shares, func(s *shareSpec) bool { return len(s.preferred) > 0 })
	if cs.isRouted() && needsLease && cs.Target != targetLocal && cs.lease == 0 {
		return
	}
	t.writeSectionHeader("[timing]")
	if cs.lease > 0 && len(cs.silenceTolerances) == 0 {
		t.WriteString("# A silent director keeps its clients and its connections this long. A shorter lease fails over sooner.\n")
		t.writeKey("lease", cs.lease.String())
	} else if cs.lease > 0 {
		t.WriteString("# A silent owner keeps its share this long, as before. A shorter lease fails over sooner.\n")
		t.writeKey("lease", cs.lease.String())
	} else if !needsLease {
		t.writeKey("lease", settings.AdvisedRoutedLease.String())
	}
	if cs.Target == targetLocal {
		// Without IPVS there are no connections to wait for.
		t.writeKey("delay", "0s")
	} else if !cs.hasNoFilter() {
		t.writeKey("reset_delay", settings.AdvisedTCPResetDelay.String())
	}
}

func (cs *clusterSpec) renderShare(t *tomlWriter, s *shareSpec) {
	if cs.isRouted() {
		cs.renderRoutedShare(t, s)
		return
	}
	if cs.isLocalOnOwner() {
		t.writeList("addresses", s.formatOwnerAddrs())
		t.writeKey("interface", s.device)
		t.writeKey("mode", cs.Mode)
		t.writeKey("local", settings.LocalOnOwner)
		t.writeTexts("routes", s.routes)
		t.writeTexts("rules", s.rules)
	} else {
		t.writeList("addresses", printable.Strings(s.distinctAddrs()))
		t.writeKey("interface", s.device)
		t.writeKey("mac", cs.deriveMAC(s.addrs[0].Addr))
		t.writeKey("mode", cs.Mode)
		if len(s.nextHops) > 0 {
			t.writeList("next_hops", settings.VIPTexts(s.nextHops))
		}
		if cs.keepsAddrsOffStandbys {
			t.writeKey("local", settings.LocalOnOwner)
			t.writeKey("nonlocal_bind", true)
		}
	}
	if cs.isSingle() && cs.PrimaryCheck == "" {
		t.writeKey("prefer", s.preferred)
		t.writeKey("priorities", s.fitPriorities())
		t.writeKey("failback", !s.noFailback)
		if s.failbackDelay > 0 && !s.noFailback {
			t.writeKey("failback_delay", s.failbackDelay.String())
		}
	}
	if cs.dividesByClientAddr && !cs.isSingle() {
		t.writeKey("sense", "src-addr")
	}
	if cs.getsFullNAT(s) {
		t.writeKey("full_nat", true)
	} else if len(s.addrs) > 0 && !cs.isSpread() {
		t.writeKey("backend", settings.BackendAuto)
	}
	target := cs.Target
	if s.lacksServices {
		target = targetLocal
	}
	t.writeKey("target", target)
	if target == targetLocal {
		cs.renderNamedServices(t, s)
	} else if !cs.isSingle() && !cs.isSpread() {
		t.WriteString("# A persistent firewall mark keeps each client on one director for all services\n# of these addresses. A SIP service does so only for itself.\n")
		t.writeKey("gather", settings.GatherMarks.String())
	}
	cs.renderFastPath(t, s)
	if in := s.natInside; in != nil {
		t.writeSectionHeader("[share.inside]")
		t.writeKey("interface", in.device)
		t.writeKey("address", in.String())
		t.writeKey("mac", cs.deriveMAC(in.Addr))
		t.writeKey("networks", printable.Strings(in.networks))
	}
}

// formatOwnerAddrs returns share.addresses for local = "owner".
func (s *shareSpec) formatOwnerAddrs() (all []string) {
	for _, v := range s.distinctAddrs() {
		text := v.String()
		if v.prefixLen > 0 {
			text += "/" + strconv.Itoa(v.prefixLen)
		}
		// Without further words, the first address of a network would stand for all of it.
		if v.device != s.device || v.isFirstOfNetwork() {
			text += " dev " + v.device
		}
		all = append(all, strings.TrimSpace(text+" "+v.options))
	}
	return all
}

const trackSectionHeader = "[[track]]"

// A trackSection is a tracker with the name and the shares that it has on a director.
type trackSection struct{ name, keys string }

// renderTrackers writes each tracker once, with the shares and the directors that have it.
func (cs *clusterSpec) renderTrackers(t *tomlWriter) {
	var sections []trackSection
	directorsOf := map[trackSection][]string{}
	directors := cs.listDirectorsOfForms()
	for form, director := range directors {
		for _, section := range cs.listTrackSections(form) {
			if directorsOf[section] == nil {
				sections = append(sections, section)
			}
			directorsOf[section] = append(directorsOf[section], director)
		}
	}
	for _, section := range sections {
		t.writeSectionHeader(trackSectionHeader)
		t.writeKey("name", section.name)
		if len(directorsOf[section]) < len(directors) {
			t.writeKey("directors", directorsOf[section])
		}
		t.WriteString(section.keys)
	}
}

// listTrackSections returns the trackers of one director, by its index in listForms.
func (cs *clusterSpec) listTrackSections(form int) (all []trackSection) {
	var trackers []trackerSpec
	sharesOf := map[trackerSpec][]int{}
	for i, s := range cs.shares {
		for _, tracker := range s.listForms()[form].trackers {
			if sharesOf[tracker] == nil {
				trackers = append(trackers, tracker)
			}
			sharesOf[tracker] = appendUnique(sharesOf[tracker], i+1)
		}
	}
	isTaken := map[string]bool{}
	for _, tracker := range trackers {
		name := tracker.name
		for n := 2; isTaken[name]; n++ {
			name = fmt.Sprintf("%s-%d", tracker.name, n)
		}
		if name != tracker.name && tracker.isScript {
			cs.addRemarkf(saruFileName, "%s now runs once for each of its different weights, and the runs may overlap", tracker.name)
		}
		isTaken[name] = true
		var t tomlWriter
		t.WriteString(tracker.keys)
		if len(sharesOf[tracker]) < len(cs.shares) {
			t.writeKey("shares", sharesOf[tracker])
		}
		all = append(all, trackSection{name, t.String()})
	}
	return all
}

// deriveMAC derives a locally administered MAC from an address, so that two clusters on one
// LAN differ. It returns "" in the modes without a shared MAC.
func (cs *clusterSpec) deriveMAC(a netip.Addr) string {
	if cs.Mode == settings.ModeForward.String() || cs.isSingle() || cs.isSpread() {
		return ""
	}
	mac := net.HardwareAddr{0x02, 's', 0, 0, 0, 0}
	for i, b := range a.AsSlice() {
		mac[2+i%4] ^= b
	}
	return mac.String()
}

// inheritanceComment stands in the files of the daemons that control.expect names.
const inheritanceComment = "# The directors and the key are those of saru.toml.\n"

func (cs *clusterSpec) renderSyncdTOML() ([]byte, error) {
	t := newTOMLWriter(syncdFileName)
	t.WriteString(inheritanceComment)
	if old := cs.syncDaemon; old.Interface != "" {
		id, err := strconv.ParseUint(cmp.Or(old.ID, "0"), 10, 8)
		if err != nil {
			return nil, config.Invalidf("%s: the sync daemon's ID %q is not a number from 0 to 255", cs.ConvertFrom, old.ID)
		}
		t.writeSectionHeader("[legacy]")
		t.writeKey("interface", old.Interface)
		t.writeKey("group", net.JoinHostPort(cmp.Or(old.MulticastGroup, "224.0.0.81"), cmp.Or(old.Port, "8848")))
		t.writeKey("syncid", id)
		cs.addRemarkf(syncdFileName, "[legacy] exchanges connections with the old directors, without a key; remove it when all run syncd")
	}
	return t.Bytes(), nil
}

func (cs *clusterSpec) renderCheckdTOML() ([]byte, error) {
	body, err := cs.checkdConfig.EncodeTOML(nil)
	return slices.Concat(newTOMLWriter(checkdFileName).Bytes(), []byte(inheritanceComment), body), err
}

// A tomlWriter builds a TOML file in the layout of the reference configurations.
type tomlWriter struct{ bytes.Buffer }

func newTOMLWriter(name string) *tomlWriter {
	t := new(tomlWriter)
	fmt.Fprintf(t, "# Made by 'saru init', the same on all directors. 'man %s' lists all keys.\n", name)
	return t
}

func (t *tomlWriter) writeSectionHeader(header string) { fmt.Fprintf(t, "\n%s\n", header) }

// writeKey writes a key, unless its value is empty.
func (t *tomlWriter) writeKey(key string, value any) {
	if s := formatValue(value); s != `""` && s != "null" {
		fmt.Fprintf(t, "%-9s = %s\n", key, s)
	}
}

// writeList writes a list even if it is empty. A long list gets a line for each value.
func (t *tomlWriter) writeList(key string, values []string) {
	const maxWidth = 100
	if len(formatValue(values)) <= maxWidth {
		t.writeKey(key, append([]string{}, values...))
		return
	}
	fmt.Fprintf(t, "%-9s = [\n", key)
	for _, v := range values {
		fmt.Fprintf(t, "  %s,\n", formatValue(v))
	}
	t.WriteString("]\n")
}

func (t *tomlWriter) writeTexts(key string, values []locatedText) {
	if len(values) > 0 {
		t.writeList(key, listTexts(values))
	}
}

func listTexts(values []locatedText) (texts []string) {
	for _, v := range values {
		texts = appendUnique(texts, v.text)
	}
	return texts
}

// formatValue returns a value as TOML. JSON's strings and lists are valid TOML, but for DEL.
func formatValue(value any) string {
	var b strings.Builder
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	e.SetIndent("", " ")
	// Encoding strings and numbers cannot fail.
	_ = e.Encode(value)
	return strings.NewReplacer(",\n ", ", ", "\n ", "", "\n", "", "\x7f", `\u007f`).Replace(b.String())
}
