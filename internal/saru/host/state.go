package host

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"saru/internal/kernel/iproute"
	"saru/internal/saru/host/floatingip"
	"saru/internal/saru/settings"
	"saru/partition/lan"
)

// OpenStateFiles reads what an earlier process has changed on this machine, and removes the addresses,
// routes and rules that it had as an owner. The caller must hold the control socket.
func (m *Machine) OpenStateFiles(log *slog.Logger, controlSocket string) (err error) {
	if m.LANChanges, err = openLANChanges(controlSocket); err != nil {
		return err
	}
	m.LANChanges.OwnCallsFailed = func(err error) {
		log.Warn("programs on this director may not reach the virtual services; clients are not affected", "err", err)
	}
	for _, err := range m.LANChanges.Damaged {
		log.Warn("cannot read a state file; sysctls changed by an earlier run will not be restored", "err", err)
	}
	registry, removed, err := floatingip.OpenRegistry(controlSocket)
	m.FloatingIPs = registry
	logOwnerLeftovers(log, removed, err)
	return nil
}

// RemoveUnrecordedFloatingIPs removes what an earlier owner has left, if its state file was lost. Call it
// after the shares are open, which fails beside a running saru of an earlier release.
func RemoveUnrecordedFloatingIPs(log *slog.Logger, all []*settings.Share) {
	var configured []iproute.Entry
	for _, s := range all {
		if s.OwnerNetwork != nil {
			configured = append(configured, s.OwnerNetwork.Entries()...)
		}
	}
	removed, err := floatingip.RemoveUnrecorded(configured)
	logOwnerLeftovers(log, removed, err)
}

func logOwnerLeftovers(log *slog.Logger, removed []string, err error) {
	if len(removed) > 0 {
		log.Info("removed what an earlier run had as the owner", "entries", len(removed), "first", removed[0])
	}
	if err != nil {
		log.Warn("cannot remove all that an earlier run had as the owner; compare 'ip address', 'ip route' and 'ip rule' with the configuration", "err", err)
	}
}

// These suffixes mark the state files, which record saru's changes to the machine. An older
// release wrote one file for each LAN of each share.
const (
	stateFileSuffix          = ".lan.json"
	insideLANStateFileSuffix = ".inside.json"
)

// openLANChanges reads the files in which an earlier saru process recorded the addresses and
// sysctls that it changed. The files are in the folder of the control socket, and named after
// it.
func openLANChanges(socket string) (*lan.Changes, error) {
	name := strings.TrimSuffix(socket, ".sock")
	others := []string{filepath.Clean(name + insideLANStateFileSuffix)}
	entries, err := os.ReadDir(filepath.Dir(socket))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("look for state files: %w", err)
	}
	for _, e := range entries {
		suffix, ok := strings.CutPrefix(e.Name(), filepath.Base(socket)+".")
		if ok && (strings.HasSuffix(suffix, stateFileSuffix) || strings.HasSuffix(suffix, insideLANStateFileSuffix)) {
			others = append(others, filepath.Join(filepath.Dir(socket), e.Name()))
		}
	}
	return lan.OpenChanges(filepath.Clean(name+stateFileSuffix), others...)
}
