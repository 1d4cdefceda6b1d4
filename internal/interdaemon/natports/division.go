package natports

import (
	"fmt"
	"hash/crc32"
	"net/netip"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

const divisionFileSuffix = ".nat-division.json"

// A division is the content of the file in which a share of saru lists the ports whose answers it
// divides among the directors.
type division struct {
	Addresses []netip.Prefix `json:"addresses"`
	Services  []servicePorts `json:"services"`
}

// DivisionFilePath returns the path of the file that belongs to the share with the given control socket.
func DivisionFilePath(dir, socket string) string {
	return filepath.Join(dir, fmt.Sprintf("saru.%08x%s", crc32.ChecksumIEEE([]byte(socket)), divisionFileSuffix))
}

// WriteDivision replaces the file at path by one which says that the share with these addresses divides
// the ports p. If p is empty, it removes the file, and no port waits for that share.
func WriteDivision(path string, addrs []netip.Prefix, p Ports) error {
	if len(p) == 0 {
		return removeFile(path)
	}
	return replaceFile(path, division{addrs, p.list()})
}

// FindUndivided returns those of the ports p that belong to a share with a file in dir, and that this
// share does not divide yet.
func FindUndivided(dir string, p Ports) Ports {
	undivided := Ports{}
	for _, d := range readFiles[division](dir, divisionFileSuffix) {
		divided := Ports{}
		divided.addList(d.Services)
		for service, ports := range p {
			if !slices.ContainsFunc(d.Addresses, service.belongsTo) {
				continue
			}
			for _, port := range ports {
				if !slices.Contains(divided[service], port) {
					undivided.add(service, port)
				}
			}
		}
	}
	return undivided
}

// belongsTo reports whether the service is on those addresses. A firewall mark may stand for any
// address of its family.
func (k serviceKey) belongsTo(addrs netip.Prefix) bool {
	return addrs.Contains(k.Addr.Addr()) || k.Mark != 0 && addrs.Addr().Is4() == (k.Family == unix.AF_INET)
}
