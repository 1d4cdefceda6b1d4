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

func (p *plan) render(dir string) (files Files, err error) {
	key := filepath.Join(dir, keyFile)
	files = Files{saruFile: p.saruTOML(key)}
	if p.Target == targetLocal {
		return files, nil
	}
	if files[syncdFile], err = p.syncdTOML(key); err != nil || len(p.services) == 0 {
		return files, err
	}
	files[checkdFile], err = p.checkdTOML(key)
	return files, err
}

func (p *plan) saruTOML(key string) []byte {
	t := newText(saruFile)
	t.section("[cluster]")
	t.set("name", p.Name)
	t.set("bind", settings.BindAuto)
	t.set("join", texts(p.directors))
	t.set("key_file", key)
	t.set("ping", texts(p.references))
	for i, s := range p.shares {
		if len(p.shares) == 1 {
			t.section("[share]")
		} else {
			t.section("[[share]]")
			t.set("id", i+1)
		}
		p.shareTOML(t, s)
		p.notifyTOML(t, s)
	}
	t.section("[timing]")
	if p.Target == targetLocal {
		t.set("delay", "0s") // without IPVS there are no connections to wait for
	} else {
		t.set("reset_delay", settings.AdvisedResetDelay.String())
	}
	return t.Bytes()
}

func (p *plan) shareTOML(t *text, s *share) {
	t.set("addresses", texts(s.addresses))
	t.set("interface", s.device)
	t.set("mac", p.mac(s.addresses[0]))
	t.set("mode", p.Mode)
	if p.Mode == settings.ModeSingle.String() {
		t.set("prefer", p.prefer)
		t.set("failback", !p.noFailback)
	}
	if t.set("target", p.Target); p.Target == targetLocal {
		t.set("probe_ports", s.ports)
	} else if p.Mode != settings.ModeSingle.String() {
		t.set("gather", settings.GatherMarks.String()) // the default is for clusters of the first release
	}
	if in := s.inside; in != nil {
		t.section("[share.inside]")
		t.set("interface", in.device)
		t.set("address", in.String())
		t.set("mac", p.mac(in.Addr))
		t.set("networks", texts(in.networks))
	}
}

// mac derives a locally administered MAC from an address, so that two clusters on one
// LAN differ. It returns "" in the modes without a shared MAC.
func (p *plan) mac(a netip.Addr) string {
	if p.Mode == settings.ModeForward.String() || p.Mode == settings.ModeSingle.String() {
		return ""
	}
	mac := net.HardwareAddr{0x02, 's', 0, 0, 0, 0}
	for i, b := range a.AsSlice() {
		mac[2+i%4] ^= b
	}
	return mac.String()
}

func (p *plan) syncdTOML(key string) ([]byte, error) {
	t := newText(syncdFile)
	t.section("[sync]")
	t.set("peers", texts(p.directors))
	t.set("key_file", key)
	if old := p.sync; old.Interface != "" {
		id, err := strconv.ParseUint(cmp.Or(old.ID, "0"), 10, 8)
		if err != nil {
			return nil, config.Invalidf("%s: the sync daemon's ID %q is not a number from 0 to 255", p.From, old.ID)
		}
		t.section("[legacy]")
		t.set("interface", old.Interface)
		t.set("group", net.JoinHostPort(cmp.Or(old.Group, "224.0.0.81"), cmp.Or(old.Port, "8848")))
		t.set("syncid", id)
		p.remark(syncdFile, "[legacy] exchanges connections with the old directors, without a key; remove it when all run syncd")
	}
	return t.Bytes(), nil
}

func (p *plan) checkdTOML(key string) ([]byte, error) {
	if len(p.directors) > 1 {
		p.checkd.Cluster.Peers, p.checkd.Cluster.KeyFile = texts(p.directors), key
	}
	if len(p.comments) > 0 {
		p.remark(checkdFile, "its first lines list the statements that checkd does not take")
	}
	body, err := p.checkd.TOML(p.comments)
	return append(newText(checkdFile).Bytes(), body...), err
}

// A text is a TOML file in the layout of the reference configurations.
type text struct{ bytes.Buffer }

func newText(name string) *text {
	t := new(text)
	fmt.Fprintf(t, "# Made by 'saru init', the same on all directors. 'man %s' lists all keys.\n", name)
	return t
}

func (t *text) section(header string) { fmt.Fprintf(t, "\n%s\n", header) }

// set writes a key, unless its value is empty. JSON's strings and lists are valid TOML.
func (t *text) set(key string, value any) {
	b, _ := json.MarshalIndent(value, "", "") // strings and numbers cannot fail
	if s := strings.NewReplacer(",\n", ", ", "\n", "").Replace(string(b)); s != `""` && s != "null" {
		fmt.Fprintf(t, "%-9s = %s\n", key, s)
	}
}

func texts[T fmt.Stringer](values []T) (all []string) {
	for _, v := range values {
		all = append(all, v.String())
	}
	return all
}
