package checkd

import (
	"context"
	"crypto/sha256"
	"errors"
	"net"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/checkd/loader"
	"saru/internal/checkd/loader/keepalived"
	"saru/internal/checkd/settings"
	"saru/internal/config"
)

const (
	resolveWithin = 30 * time.Second // for all names of a configuration
	resolveAgain  = 10 * time.Second // after the name server failed
)

// A source loads the configuration, and knows when to load it again.
type source struct {
	path   string
	loader loader.Loader

	watched    string // the ldirectord.cf, if there is one
	read, seen stamp  // of watched: at the last load, and at the last call of stale
	content    digest // of watched, at the last load
	retry      time.Time
}

// load returns a config.NotReadyf error if a name server failed: the file may be right.
func (s *source) load(ctx context.Context) (*loader.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, resolveWithin)
	defer cancel()
	l := s.loader
	w := &witness{Files: l.Files, resolver: l.Resolver, stamps: map[string]stamp{s.watched: stampOf(s.watched)}, contents: map[string]digest{}}
	l.Files, l.Resolver, l.DeferNames = w, w, true
	conf, err := l.Load(ctx, s.path)
	if err == nil {
		s.watched = conf.Ldirectord
	}
	s.read, s.content, s.retry = w.stamps[s.watched], w.contents[s.watched], time.Time{}
	if err != nil && w.unanswered {
		s.retry = time.Now().Add(resolveAgain)
		return nil, config.NotReadyf("%v", err)
	}
	return conf, err
}

// stale reports whether it is time to load again. A changed file must look the same at
// two calls in a row, because half of an ldirectord.cf is a valid one too. A copy
// with the same content is no change: ldirectord's callback makes one at each reload.
func (s *source) stale() bool {
	before := s.seen
	s.seen = stampOf(s.watched)
	if s.seen == before && s.seen != s.read {
		if text, err := s.loader.Files.ReadFile(s.watched); err == nil && sha256.Sum256(text) == s.content {
			s.read = s.seen
		}
	}
	return s.seen == before && (s.seen != s.read || !s.retry.IsZero() && time.Now().After(s.retry))
}

type digest = [sha256.Size]byte

// A stamp changes whenever its file does. It is zero for a missing file.
type stamp struct {
	inode   uint64
	size    int64
	changed unix.Timespec
}

func stampOf(path string) stamp {
	var st unix.Stat_t
	if unix.Stat(path, &st) != nil {
		return stamp{}
	}
	return stamp{st.Ino, st.Size, st.Ctim}
}

// A witness watches the I/O of one load.
type witness struct {
	keepalived.Files
	resolver settings.Resolver

	stamps     map[string]stamp // taken before reading, so that no change is missed
	contents   map[string]digest
	unanswered bool
}

func (w *witness) ReadFile(name string) ([]byte, error) {
	w.stamps[name] = stampOf(name)
	text, err := w.Files.ReadFile(name)
	w.contents[name] = sha256.Sum256(text)
	return text, err
}

func (w *witness) LookupNetIP(ctx context.Context, network, name string) ([]netip.Addr, error) {
	addrs, err := w.resolver.LookupNetIP(ctx, network, name)
	if dns, is := errors.AsType[*net.DNSError](err); is && !dns.IsNotFound {
		w.unanswered = true
	}
	return addrs, err
}
