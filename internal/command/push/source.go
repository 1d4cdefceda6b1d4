package push

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	checks "saru/internal/checkd/settings"
	"saru/internal/command/configdir"
	"saru/internal/config"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
)

// A source is the director that pushes.
type source struct {
	addr string
	// peers has the other addresses of cluster.join, each once.
	peers []string
	// offer lacks only the step.
	offer request
	// files are the edited ones, and loaded those that the daemons remember. Neither has the key.
	files, loaded configdir.Files
	key           []byte
	// config is that of saru.
	config *settings.Config
	// newWrongInterface describes an interface that seems wrong since the edit, or is empty.
	newWrongInterface string
}

// readSource reads and validates this director's files.
func readSource(ctx context.Context, configPath string, oldConfig OldConfig) (*source, error) {
	dir := filepath.Dir(configPath)
	// A push that arrives in between must not leave old files with a new history.
	pushes := readHistory(dir)
	files, err := configdir.Read(dir)
	switch {
	case err != nil:
		return nil, err
	case files["saru.toml"] == nil:
		return nil, config.Invalidf("%s does not exist; push from a director that has the files, or run 'saru init'", configPath)
	case files.IsWitness():
		return nil, config.Invalidf("this node is a witness, whose file fits no director; push from a director")
	}
	l := configdir.NewLoader()
	cfg, err := files.Check(ctx, l, dir)
	if err != nil {
		return nil, err
	}
	keys, err := files.LoadKeys(dir)
	if err != nil {
		return nil, err
	}
	references, err := files.ListReferences(ctx, l, dir, cfg)
	if err != nil {
		return nil, err
	}
	first := cfg.Shares[0]
	s := &source{
		config: cfg,
		files:  files.WithoutKey(),
		loaded: readLoadedFiles(ctx, dir, configdir.FindRunningDaemons(configPath)),
		key:    files[configdir.KeyFile],
		addr:   first.BindAddr.Addr().String(),
		offer:  request{Offer: configdir.NewOffer(files.WithoutKey()), Keys: configdir.DigestKeys(keys), References: references, HasWrongInterface: preflight.DescribeWrongInterface(ctx, cfg.Shares) != ""},
	}
	s.offer.KeyFile = digestKeyFile(files)
	s.offer.RecordsDigests = true
	s.offer.IsFirst = !pushes.hasPushes()
	// An earlier push may have failed at the converted partner, or have left it out.
	s.offer.Priorities = oldConfig.ReadPriorities()
	pushes.addPush(s.addr, files.Digest())
	// The others may have got the files in force, or those of init, from elsewhere, as from Ansible or scp.
	inForce := s.listFilesInForce()
	pushes.addVersions(s.offer.Files.Digest(), inForce.Digest(), inForce.WithInterfaceNames().Digest())
	pushes.addVersions(readInitialDigests(dir)...)
	s.offer.History = pushes
	if s.offer.HasWrongInterface {
		inForce[configdir.KeyFile] = s.key
		if old, err := inForce.Check(ctx, l, dir); err == nil {
			s.newWrongInterface = preflight.DescribeWrongInterface(ctx, cfg.Shares, old.Shares...)
		}
	}
	for _, at := range first.JoinAddrs {
		if peer := at.Addr().String(); peer != s.addr && !slices.Contains(s.peers, peer) {
			s.peers = append(s.peers, peer)
		}
	}
	return s, requireOwnAddressInLists(files, cfg)
}

// listFilesInForce returns the files before the edit, as far as the daemons remember them.
func (s *source) listFilesInForce() configdir.Files {
	all := maps.Clone(s.files)
	maps.Copy(all, s.loaded)
	return all
}

// listMaintenanceFlags names the trackers of a file that are meant for some of the directors only.
// No typing error makes such a tracker fail: somebody has written a number into its file.
func (s *source) listMaintenanceFlags() (names []string) {
	for _, t := range s.config.File.Track {
		if t.File != "" && !t.Invert && len(t.Directors) > 0 && len(t.Directors) <= len(s.peers) {
			names = append(names, cmp.Or(t.Name, filepath.Base(t.File)))
		}
	}
	return names
}

// requireOwnAddressInLists refuses a list of directors that names only the others. That is valid
// here, but with a copy of it the others would lose this director.
func requireOwnAddressInLists(files configdir.Files, cfg *settings.Config) error {
	local, err := net.InterfaceAddrs()
	if err != nil {
		return err
	}
	mayBeOwn := func(entry string) bool {
		addr, err := netip.ParseAddr(entry)
		if at, portErr := netip.ParseAddrPort(entry); portErr == nil {
			addr, err = at.Addr(), nil
		}
		return err != nil || slices.ContainsFunc(local, func(a net.Addr) bool { return strings.HasPrefix(a.String(), addr.WithZone("").String()+"/") })
	}
	var syncd struct{ Sync struct{ Peers []string } }
	var checkd struct{ Cluster checks.Cluster }
	config.Peek(files["syncd.toml"], &syncd)
	config.Peek(files["checkd.toml"], &checkd)
	check := func(key string, entries []string) error {
		if len(entries) == 0 || slices.ContainsFunc(entries, mayBeOwn) {
			return nil
		}
		return config.Invalidf("%s lacks this director, so the others would lose it; add its own address", key)
	}
	return errors.Join(check("cluster.join in saru.toml", cfg.File.Cluster.JoinAddrs),
		check("sync.peers in syncd.toml", syncd.Sync.Peers), check("cluster.peers in checkd.toml", checkd.Cluster.Peers))
}
