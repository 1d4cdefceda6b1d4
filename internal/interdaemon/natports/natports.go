// Package natports passes the ports of real servers under LVS-NAT between checkd and saru.
//
// saru divides the servers' answers by their ports, and all directors must agree on that.
// IPVS does not show the port of a failed server or of an idle fallback that checkd had
// to delete. So checkd lists the configured ports in a file. Like the kernel's table, the
// file outlasts both programs, and a reboot removes it.
//
// In turn, saru lists the ports on which all directors have agreed, for as long as it runs. Until a
// port is among them, checkd gives its servers no clients (division.go).
package natports

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"saru/internal/base/input"
	"saru/ipvs"
)

// Dir holds the files. It is fixed even if checkd's control socket is configured to be
// elsewhere, so that saru finds them.
const Dir = "/run/saru"

const fileSuffix = ".nat-ports.json"

// FilePath returns the path of the file that belongs to the checkd with the given control
// socket. A machine may run several checkds.
func FilePath(dir, socket string) string {
	return filepath.Join(dir, fmt.Sprintf("checkd.%08x%s", crc32.ChecksumIEEE([]byte(socket)), fileSuffix))
}

// A serviceKey identifies a virtual service.
type serviceKey struct {
	Family   uint16         `json:"family"`
	Protocol uint8          `json:"protocol,omitzero"`
	Addr     netip.AddrPort `json:"address,omitzero"`
	Mark     uint32         `json:"mark,omitzero"`
}

func keyOf(s ipvs.Service) serviceKey { return serviceKey{s.Family, s.Protocol, s.Addr, s.FWMark} }

// A servicePorts is one element of the JSON list in a file: a virtual service with its real
// servers' ports.
type servicePorts struct {
	serviceKey
	Ports []uint16 `json:"ports"`
}

// Ports has the real servers' ports of each virtual service.
type Ports map[serviceKey][]uint16

// Add adds a service, and ports to it.
func (p Ports) Add(s ipvs.Service, ports ...uint16) {
	k := keyOf(s)
	if _, isListed := p[k]; !isListed {
		p[k] = nil
	}
	for _, port := range ports {
		p.add(k, port)
	}
}

func (p Ports) add(k serviceKey, port uint16) {
	if i, found := slices.BinarySearch(p[k], port); !found {
		p[k] = slices.Insert(p[k], i, port)
	}
}

// ForService returns the ports of a service, sorted.
func (p Ports) ForService(s ipvs.Service) []uint16 { return p[keyOf(s)] }

// Write replaces the file at path by one that lists p. If p is empty, it removes the file.
func Write(path string, p Ports) error {
	if len(p) == 0 {
		return removeFile(path)
	}
	return replaceFile(path, p.list())
}

func (p Ports) list() []servicePorts {
	items := make([]servicePorts, 0, len(p))
	for k, ports := range p {
		items = append(items, servicePorts{k, ports})
	}
	return items
}

func (p Ports) addList(items []servicePorts) {
	for _, it := range items {
		for _, port := range it.Ports {
			p.add(it.serviceKey, port)
		}
	}
}

func removeFile(path string) error {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return os.Remove(path)
}

func replaceFile(path string, content any) error {
	text, err := json.Marshal(content)
	if err = cmp.Or(err, os.MkdirAll(filepath.Dir(path), 0o755)); err != nil {
		return err
	}
	if err := os.WriteFile(path+".new", text, 0o644); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// Read returns the ports of all files in dir. It skips a file that it cannot read: saru then
// knows only the ports that IPVS shows, as it does with other health checkers than checkd.
//
// BUG(nat): If another health checker replaces checkd, Read keeps returning the ports in checkd's last
// file, until the operator removes that file or the machine reboots.
func Read(dir string) Ports {
	all := Ports{}
	for _, items := range readFiles[[]servicePorts](dir, fileSuffix) {
		all.addList(items)
	}
	return all
}

// readFiles returns the content of each readable file in dir whose name has the suffix.
func readFiles[T any](dir, suffix string) (all []T) {
	// Glob fails only for an invalid pattern, or for a directory that is not ours.
	paths, _ := input.Glob(filepath.Join(dir, "*"+suffix))
	for _, path := range paths {
		var content T
		if text, err := input.ReadFile(path, input.MaxFileSize); err == nil && json.Unmarshal(text, &content) == nil {
			all = append(all, content)
		}
	}
	return all
}
