package setup

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strconv"
	"strings"

	"saru/internal/config"
	"saru/internal/saru/settings"
)

func (p *clusterSpec) render(dir string) (files Files, err error) {
	key := filepath.Join(dir, keyFile)
	files = Files{saruFile: p.renderSaru(key)}
	if p.Target == targetLocal {
		return files, nil
	}
	if files[syncdFile], err = p.renderSyncd(key); err != nil || len(p.services) == 0 {
		return files, err
	}
	files[checkdFile], err = p.renderCheckd(key)
	return files, err
}

func (p *clusterSpec) renderSaru(key string) []byte {
	t := newTOMLWriter(saruFile)
	t.section("[cluster]")
	t.set("name", p.Name)
	t.set("bind", settings.BindAuto)
	t.set("join", toStrings(p.directors))
	t.set("key_file", key)
	t.set("ping", toStrings(p.pingNodes))
	for i, s := range p.shares {
		if len(p.shares) == 1 {
			t.section("[share]")
		} else {
			t.section("[[share]]")
			t.set("id", i+1)
		}
		p.renderShare(t, s)
		p.renderNotify(t, s)
	}
	t.section("[timing]")
	if p.Target == targetLocal {
		// Without IPVS there are no connections to wait for.
		t.set("delay", "0s")
	} else {
		t.set("reset_delay", settings.AdvisedTCPResetDelay.String())
	}
	return t.Bytes()
}

func (p *clusterSpec) renderShare(t *tomlWriter, s *shareSpec) {
	t.set("addresses", toStrings(s.addresses))
	t.set("interface", s.device)
	t.set("mac", p.deriveMAC(s.addresses[0]))
	t.set("mode", p.Mode)
	if p.Mode == settings.ModeSingle.String() {
		t.set("prefer", p.prefer)
		t.set("failback", !p.noFailback)
	}
	if t.set("target", p.Target); p.Target == targetLocal {
		t.set("probe_ports", s.ports)
	} else if p.Mode != settings.ModeSingle.String() {
		// The default value is for clusters with directors of the first release.
		t.set("gather", settings.GatherMarks.String())
	}
	if in := s.inside; in != nil {
		t.section("[share.inside]")
		t.set("interface", in.device)
		t.set("address", in.String())
		t.set("mac", p.deriveMAC(in.Addr))
		t.set("networks", toStrings(in.networks))
	}
}

// deriveMAC derives a locally administered MAC from an address, so that two clusters on one
// LAN differ. It returns "" in the modes without a shared MAC.
func (p *clusterSpec) deriveMAC(a netip.Addr) string {
	if p.Mode == settings.ModeForward.String() || p.Mode == settings.ModeSingle.String() {
		return ""
	}
	mac := net.HardwareAddr{0x02, 's', 0, 0, 0, 0}
	for i, b := range a.AsSlice() {
		mac[2+i%4] ^= b
	}
	return mac.String()
}

func (p *clusterSpec) renderSyncd(key string) ([]byte, error) {
	t := newTOMLWriter(syncdFile)
	t.section("[sync]")
	t.set("peers", toStrings(p.directors))
	t.set("key_file", key)
	if old := p.syncDaemon; old.Interface != "" {
		id, err := strconv.ParseUint(cmp.Or(old.ID, "0"), 10, 8)
		if err != nil {
			return nil, config.Invalidf("%s: the sync daemon's ID %q is not a number from 0 to 255", p.From, old.ID)
		}
		t.section("[legacy]")
		t.set("interface", old.Interface)
		t.set("group", net.JoinHostPort(cmp.Or(old.MulticastGroup, "224.0.0.81"), cmp.Or(old.Port, "8848")))
		t.set("syncid", id)
		p.remarkf(syncdFile, "[legacy] exchanges connections with the old directors, without a key; remove it when all run syncd")
	}
	return t.Bytes(), nil
}

func (p *clusterSpec) renderCheckd(key string) ([]byte, error) {
	if len(p.directors) > 1 {
		p.checkd.Cluster.Peers, p.checkd.Cluster.KeyFile = toStrings(p.directors), key
	}
	if len(p.checkdRemarks) > 0 {
		p.remarkf(checkdFile, "its first lines list the statements that checkd does not take")
	}
	body, err := p.checkd.EncodeTOML(p.checkdRemarks)
	return append(newTOMLWriter(checkdFile).Bytes(), body...), err
}

// A tomlWriter builds a TOML file in the layout of the reference configurations.
type tomlWriter struct{ bytes.Buffer }

func newTOMLWriter(name string) *tomlWriter {
	t := new(tomlWriter)
	fmt.Fprintf(t, "# Made by 'saru init', the same on all directors. 'man %s' lists all keys.\n", name)
	return t
}

func (t *tomlWriter) section(header string) { fmt.Fprintf(t, "\n%s\n", header) }

// set writes a key, unless its value is empty. JSON's strings and lists are valid TOML.
func (t *tomlWriter) set(key string, value any) {
	// Marshalling strings and numbers cannot fail.
	b, _ := json.MarshalIndent(value, "", "")
	if s := strings.NewReplacer(",\n", ", ", "\n", "").Replace(string(b)); s != `""` && s != "null" {
		fmt.Fprintf(t, "%-9s = %s\n", key, s)
	}
}

func toStrings[T fmt.Stringer](values []T) (all []string) {
	for _, v := range values {
		all = append(all, v.String())
	}
	return all
}
