package settings

import (
	"saru/internal/config"
)

// BindAuto as cluster.bind selects this machine's entry of cluster.join, so that all
// directors can have the same file.
const BindAuto = "auto"

// ownJoinEntry returns the first entry of cluster.join that is an address of this machine. If
// there is none yet, the share must wait, and the loopback address is a placeholder.
func (f *File) ownJoinEntry(s *Share) (string, error) {
	if len(f.Cluster.Join) == 0 {
		return "", config.Invalidf("cluster.bind = %q: list all directors in cluster.join, this one too", BindAuto)
	}
	for _, entry := range f.Cluster.Join {
		at, err := parseEndpoint("cluster.join", entry)
		if err == nil {
			err = checkLocalAddress("cluster.join", at.Addr())
		}
		if !config.IsNotReady(err) {
			return entry, err
		}
	}
	return "127.0.0.1", s.RecordIfMissing(config.NotReadyf("cluster.bind = %q: this machine has no address of cluster.join = %q; list all directors there", BindAuto, f.Cluster.Join))
}
