package daemons

import (
	"net/netip"
	"slices"

	"saru/internal/interdaemon/inherit"
	"saru/internal/saru/api"
	"saru/internal/saru/settings"
	"saru/internal/saru/verdict"
)

// A WitnessRecorder tells this director's syncd and checkd which nodes of cluster.join are
// witnesses. See package inherit.
type WitnessRecorder struct {
	// path is "" if this share has nothing to record.
	path string
	// written is the content of the file.
	written   []netip.Addr
	hasFailed bool
}

// NewWitnessRecorder returns the recorder of a share. Only that of the first share writes the file.
func NewWitnessRecorder(s *settings.Share, isFirstShare bool) *WitnessRecorder {
	if !isFirstShare || len(s.Voters) == 0 || s.IsWitness {
		return &WitnessRecorder{}
	}
	path := inherit.WitnessFile(s.ControlSocket)
	return &WitnessRecorder{path: path, written: inherit.ReadWitnesses(path)}
}

// Record updates the file from the members, and from the nodes that any director misses. It returns
// only the first of a series of errors.
func (w *WitnessRecorder) Record(members []api.MemberStatus, missing []verdict.MissingNode) error {
	if w.path == "" {
		return nil
	}
	next := updateWitnesses(w.written, members, missing)
	if slices.Equal(next, w.written) {
		return nil
	}
	err := inherit.WriteWitnesses(w.path, next)
	hadFailed := w.hasFailed
	w.hasFailed = err != nil
	if err == nil {
		w.written = next
	} else if hadFailed {
		return nil
	}
	return err
}

// updateWitnesses returns the addresses of the witnesses. One that is not heard stays a witness,
// until a director is heard at its address. A boot loses the file, so a witness that is down then
// is known only from the reports of the other directors.
func updateWitnesses(known []netip.Addr, members []api.MemberStatus, missing []verdict.MissingNode) []netip.Addr {
	next := slices.Clone(known)
	for _, n := range missing {
		if a, err := netip.ParseAddr(n.Addr); err == nil && n.IsWitness && !slices.Contains(next, a) {
			next = append(next, a)
		}
	}
	var directors []netip.Addr
	for _, m := range members {
		switch a, err := netip.ParseAddr(m.Addr); {
		case err != nil || m.State == "left" || m.State == "unreachable":
		case m.Role == "director":
			directors = append(directors, a)
		case m.Role == "witness" && !slices.Contains(next, a):
			next = append(next, a)
		}
	}
	return slices.DeleteFunc(next, func(a netip.Addr) bool { return slices.Contains(directors, a) })
}
