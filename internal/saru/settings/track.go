package settings

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"saru/internal/config"
	"saru/internal/daemon/program"
	"saru/internal/netif"
)

const (
	// MaxTrackers is how many sections [[track]] a configuration can have.
	MaxTrackers = 64
	// MaxTrackerName is the length of the longest track.name.
	MaxTrackerName = 64
	// MaxTrackerWeight is the largest track.weight, with either sign.
	MaxTrackerWeight = 254
	// MinTrackTime is the shortest interval or timeout of a tracker.
	MinTrackTime = 50 * time.Millisecond

	defaultTrackInterval = time.Second
	maxTrackTime         = 24 * time.Hour
	maxRiseOrFall        = 10_000
)

// The values of track.effect.
const (
	// TrackDegrade gives the share to a fitter director, if there is one.
	TrackDegrade = "degrade"
	// TrackClose gives the share up even if nobody takes it.
	TrackClose = "close"
	// TrackWarn reports a failure, and leaves the director fit. It is the effect beside a weight.
	TrackWarn = "warn"
)

// The values of track.match, which says how a process's arguments are compared.
const (
	// MatchExact wants the given arguments and no others.
	MatchExact = "exact"
	// MatchPartial wants the given arguments, and allows more after them.
	MatchPartial = "partial"
	// MatchInitial is like MatchPartial, but the last given argument need only begin the process's.
	MatchInitial = "initial"
)

// A TrackerKind is the key that says what a tracker watches.
type TrackerKind string

// The kinds of tracker.
const (
	TrackCommand   TrackerKind = "command"
	TrackProcess   TrackerKind = "process"
	TrackFile      TrackerKind = "file"
	TrackInterface TrackerKind = "interface"
	TrackConnect   TrackerKind = "connect"
)

// A TrackSection holds the keys of one section [[track]] of saru.toml.
type TrackSection struct {
	Name          string          `toml:"name"`
	Command       string          `toml:"command"`
	Process       string          `toml:"process"`
	MinCount      *int            `toml:"min_count"`
	MaxCount      *int            `toml:"max_count"`
	FullCommand   bool            `toml:"full_command"`
	Match         string          `toml:"match"`
	File          string          `toml:"file"`
	Interface     string          `toml:"interface"`
	Connect       string          `toml:"connect"`
	Interval      config.Duration `toml:"interval"`
	RetryInterval config.Duration `toml:"retry_interval"`
	Timeout       config.Duration `toml:"timeout"`
	Rise          *int            `toml:"rise"`
	Fall          *int            `toml:"fall"`
	User          string          `toml:"user"`
	Invert        bool            `toml:"invert"`
	Effect        string          `toml:"effect"`
	Weight        *int            `toml:"weight"`
	IsOwnerOnly   bool            `toml:"owner_only"`
	IsPrimary     bool            `toml:"primary"`
	ShareIDs      []int           `toml:"shares"`
	Directors     Directors       `toml:"directors"`
}

// A Tracker is a validated TrackSection.
type Tracker struct {
	Name string
	Kind TrackerKind
	// Subject is the program, the process's name, the file's path or the interface's name or network.
	Subject string
	// Args holds the arguments of the program or the process. They may hold secrets.
	Args []string
	User string
	// Hosts and Port are the parts of track.connect. Hosts is one address, or a network.
	Hosts netip.Prefix
	Port  uint16

	MinCount, MaxCount int
	// FullCommand compares Subject with the first word of a command line, not with a name.
	FullCommand bool
	// Match is "" if the arguments of a process do not matter.
	Match string

	Interval, Timeout time.Duration
	Rise, Fall        int
	Invert            bool
	// RetryInterval, unless 0, is the pause after a failure that is not the last of Fall.
	RetryInterval time.Duration
	// Effect is TrackDegrade, TrackClose or TrackWarn.
	Effect string
	// Weight changes the director's priority, as in keepalived.
	Weight int
	// IsOwnerOnly means that a failure on a standby is no fault. Its weight counts all the same.
	IsOwnerOnly bool
	// IsPrimary means that the tracker normally passes on one director, which alone may have the share.
	IsPrimary bool
	// ShareIDs is empty if the tracker concerns all shares.
	ShareIDs []int
}

// Concerns reports whether the tracker counts for the share with the given id.
func (t *Tracker) Concerns(share int) bool {
	return len(t.ShareIDs) == 0 || slices.Contains(t.ShareIDs, share)
}

// Weigh returns what the tracker adds to the priority, by the rules of vrrp_track.c and track_file.c
// in keepalived. withdraws is set for a file that takes away all of any priority.
func (t *Tracker) Weigh(isFailing bool, fileNumber int) (points int, withdraws bool) {
	switch {
	case t.Kind == TrackFile:
		product := fileNumber * t.Weight
		return min(product, MaxTrackerWeight-1), product <= -MaxTrackerWeight
	case isFailing && t.Weight < 0, !isFailing && t.Weight > 0:
		return t.Weight, false
	}
	return 0, false
}

// FollowsPrimary reports whether one of the share's trackers has primary = true.
func (s *Share) FollowsPrimary() bool {
	return slices.ContainsFunc(s.Trackers, func(t Tracker) bool { return t.IsPrimary })
}

// validateTrackers validates all sections [[track]], and gives each share of c its own.
func (c *Config) validateTrackers() error {
	if n := len(c.File.Track); n > MaxTrackers {
		return config.Invalidf("%d sections [[track]]: use at most %d", n, MaxTrackers)
	}
	for i := range c.File.Track {
		if !c.File.Track[i].Directors.Includes(c.File.director) {
			continue
		}
		t, err := c.File.Track[i].validate()
		if err = cmp.Or(err, c.File.checkUser(t.User)); err != nil {
			return config.Invalidf("[[track]] number %d: %v", i+1, err)
		}
		if slices.ContainsFunc(c.Trackers, func(o Tracker) bool { return o.Name == t.Name }) {
			return config.Invalidf("[[track]] number %d: two trackers are called %q; give each its own name", i+1, t.Name)
		}
		for _, id := range t.ShareIDs {
			if c.Share(id) == nil {
				return config.Invalidf("[[track]] number %d: shares = %v: there is no share %d; name a share.id, or remove the key for all", i+1, t.ShareIDs, id)
			}
		}
		c.Trackers = append(c.Trackers, t)
		for _, s := range c.Shares {
			switch {
			case !t.Concerns(s.ID):
			case t.Weight != 0 && len(s.File.Share.Priorities) == 0:
				return config.Invalidf("[[track]] number %d: weight = %d: share %d has no priority to change; set share.priorities in mode single, or remove the key", i+1, t.Weight, s.ID)
			case t.IsOwnerOnly && !s.Mode.HasSingleOwner():
				return config.Invalidf("[[track]] number %d: owner_only = true: all directors serve share %d; set share.mode = %q, or remove the key", i+1, s.ID, ModeSingle)
			case t.IsPrimary && !s.Mode.HasSingleOwner():
				return config.Invalidf("[[track]] number %d: primary = true: all directors serve share %d; set share.mode = %q, or remove the key", i+1, s.ID, ModeSingle)
			case t.IsPrimary && s.FollowsPrimary():
				return config.Invalidf("[[track]] number %d: primary = true: share %d has such a tracker already; remove one, or give each its own shares", i+1, s.ID)
			default:
				s.Trackers = append(s.Trackers, t)
			}
		}
	}
	return nil
}

// validate validates the section. Its errors quote no command line, which may hold a secret.
func (s *TrackSection) validate() (t Tracker, err error) {
	t = Tracker{User: s.User, Invert: s.Invert, IsOwnerOnly: s.IsOwnerOnly, IsPrimary: s.IsPrimary, ShareIDs: s.ShareIDs}
	for _, check := range []func(*Tracker) error{s.validateSubject, s.validateProcess, s.validateTimes, s.validateEffect} {
		if err := check(&t); err != nil {
			return t, err
		}
	}
	if s.ShareIDs != nil && len(s.ShareIDs) == 0 {
		return t, errors.New("shares = [] names no share; remove the key for all")
	}
	if s.User != "" && t.Kind != TrackCommand {
		return t, fmt.Errorf("user = %q: only a command runs as a user; remove the key", s.User)
	}
	t.Name = s.Name
	if t.Name == "" && t.Kind == TrackInterface && netif.IsNetwork(t.Subject) {
		t.Name = t.Subject
	}
	if t.Name == "" && t.Kind == TrackConnect {
		t.Name = fmt.Sprint("port-", t.Port)
	}
	if t.Name == "" {
		t.Name = filepath.Base(program.NameForLog(t.Subject))
	}
	return t, config.CheckName("name", t.Name, MaxTrackerName)
}

// TrackerName returns the name that the tracker has in the status, or "" if the section is invalid.
func (s *TrackSection) TrackerName() string {
	t, _ := s.validate()
	return t.Name
}

// validateSubject sets what the tracker watches.
func (s *TrackSection) validateSubject(t *Tracker) error {
	for _, key := range []struct {
		kind  TrackerKind
		value string
	}{{TrackCommand, s.Command}, {TrackProcess, s.Process}, {TrackFile, s.File}, {TrackInterface, s.Interface}, {TrackConnect, s.Connect}} {
		if strings.TrimSpace(key.value) == "" {
			continue
		}
		if t.Kind != "" {
			return fmt.Errorf("both %s and %s are set; give each its own [[track]]", t.Kind, key.kind)
		}
		t.Kind, t.Subject = key.kind, strings.TrimSpace(key.value)
	}
	switch {
	case t.Kind == "":
		return errors.New("nothing to track; set one of command, process, file, interface and connect")
	case t.Kind == TrackConnect:
		return t.parseConnect()
	case t.Kind == TrackFile && !filepath.IsAbs(t.Subject):
		return fmt.Errorf("file = %q: use an absolute path", s.File)
	case t.Kind == TrackInterface && !netif.IsNetwork(t.Subject) && (len(t.Subject) >= unix.IFNAMSIZ || strings.ContainsAny(t.Subject, "/: \t\n")):
		return fmt.Errorf("interface = %q: name one interface, such as \"eth1\", or its network", s.Interface)
	case t.Kind == TrackCommand || t.Kind == TrackProcess && (s.FullCommand || s.Match != ""):
		words, err := SplitCommandLine(t.Subject)
		if err != nil {
			return fmt.Errorf("%s: %w", t.Kind, err)
		}
		t.Subject, t.Args = words[0], words[1:]
	}
	return nil
}

// parseConnect sets Hosts and Port from Subject.
func (t *Tracker) parseConnect() error {
	host, portText, splitErr := net.SplitHostPort(t.Subject)
	if addr, err := netip.ParseAddr(host); err == nil {
		host = fmt.Sprint(host, "/", addr.BitLen())
	}
	hosts, hostErr := netip.ParsePrefix(host)
	port, portErr := strconv.ParseUint(portText, 10, 16)
	if cmp.Or(splitErr, hostErr, portErr) != nil || port == 0 {
		return fmt.Errorf(`connect = %q: use an address or a network, and a port, such as "127.0.0.1:5432" or "10.9.0.0/24:5432"`, t.Subject)
	}
	t.Hosts = hosts
	t.Port = uint16(port)
	return nil
}

// validateEffect validates the keys that say what a failure does.
func (s *TrackSection) validateEffect(t *Tracker) error {
	if s.IsPrimary {
		t.Effect = cmp.Or(s.Effect, TrackClose)
		if t.Effect != TrackClose || s.Weight != nil || s.IsOwnerOnly {
			return errors.New("primary = true lets only the director serve on which the tracker passes; remove effect, weight and owner_only")
		}
		return nil
	}
	t.Effect = cmp.Or(s.Effect, TrackDegrade)
	if s.Weight != nil {
		t.Weight = *s.Weight
		t.Effect = cmp.Or(s.Effect, TrackWarn)
	}
	switch {
	case !slices.Contains([]string{TrackDegrade, TrackClose, TrackWarn}, t.Effect):
		return fmt.Errorf("effect = %q: no such value; use %q, %q or %q", s.Effect, TrackDegrade, TrackClose, TrackWarn)
	case s.Weight != nil && t.Weight == 0:
		return fmt.Errorf("weight = 0 changes nothing; for keepalived's weight 0, use effect = %q instead", TrackClose)
	case t.Weight < -MaxTrackerWeight || t.Weight > MaxTrackerWeight:
		return fmt.Errorf("weight = %d: use -%d to %[2]d", t.Weight, MaxTrackerWeight)
	case t.Weight != 0 && t.Effect != TrackWarn:
		return fmt.Errorf("effect = %q moves the share whatever the weight; remove one of the keys", t.Effect)
	case t.Weight != 0 && t.Kind == TrackFile && t.Invert:
		return errors.New("invert = true: a file's number is multiplied by the weight; change the weight's sign instead")
	case t.IsOwnerOnly && t.Effect != TrackWarn:
		return fmt.Errorf("owner_only = true: with effect %q a director would be fit again as soon as it has handed over; set a weight or effect = %q, use share.services, or for a database write primary = true instead", t.Effect, TrackWarn)
	}
	return nil
}

// validateProcess validates the keys that say which processes count, and how many are wanted.
func (s *TrackSection) validateProcess(t *Tracker) error {
	if t.Kind != TrackProcess {
		if s.MinCount != nil || s.MaxCount != nil || s.FullCommand || s.Match != "" {
			return fmt.Errorf("min_count, max_count, full_command and match belong to process, not to %s; remove them", t.Kind)
		}
		return nil
	}
	t.FullCommand, t.Match = s.FullCommand || s.Match != "", s.Match
	if t.Match == "" && len(t.Args) > 0 {
		t.Match = MatchExact
	}
	if !slices.Contains([]string{"", MatchExact, MatchPartial, MatchInitial}, t.Match) {
		return fmt.Errorf("match = %q: no such value; use %q, %q or %q", s.Match, MatchExact, MatchPartial, MatchInitial)
	}
	// A name may have blanks and slashes, as "tmux: server" and "kworker/0:1" do.
	if !t.FullCommand && (filepath.IsAbs(t.Subject) || strings.Contains(t.Subject, " -")) {
		return errors.New("process: a name has no directory and no arguments; remove them, or set full_command = true")
	}
	t.MaxCount = *cmp.Or(s.MaxCount, new(math.MaxInt))
	t.MinCount = *cmp.Or(s.MinCount, new(min(1, t.MaxCount)))
	switch {
	case t.MinCount < 0 || t.MaxCount < 0:
		return errors.New("min_count and max_count cannot be negative; use 0 or more")
	case t.MinCount > t.MaxCount:
		return fmt.Errorf("min_count = %d is above max_count = %d; lower it", t.MinCount, t.MaxCount)
	}
	return nil
}

// validateTimes validates how often the tracker looks, and how many results change its state.
func (s *TrackSection) validateTimes(t *Tracker) error {
	t.Interval = cmp.Or(s.Interval.Std(), defaultTrackInterval)
	t.Timeout = cmp.Or(s.Timeout.Std(), max(t.Interval, defaultTrackInterval))
	t.RetryInterval = s.RetryInterval.Std()
	t.Rise, t.Fall = *cmp.Or(s.Rise, new(1)), *cmp.Or(s.Fall, new(1))
	switch {
	case t.Interval < MinTrackTime || t.Interval > maxTrackTime:
		return fmt.Errorf("interval = %q: use 50ms to 24h", t.Interval)
	case t.RetryInterval != 0 && (t.RetryInterval < MinTrackTime || t.RetryInterval > maxTrackTime):
		return fmt.Errorf("retry_interval = %q: use 50ms to 24h", t.RetryInterval)
	case t.Timeout < MinTrackTime || t.Timeout > maxTrackTime:
		return fmt.Errorf("timeout = %q: use 50ms to 24h", t.Timeout)
	case t.Rise < 1 || t.Rise > maxRiseOrFall:
		return fmt.Errorf("rise = %d: use 1 to %d", t.Rise, maxRiseOrFall)
	case t.Fall < 1 || t.Fall > maxRiseOrFall:
		return fmt.Errorf("fall = %d: use 1 to %d", t.Fall, maxRiseOrFall)
	}
	return nil
}

// trackerWarnings names the share's commands that are missing or unsafe.
func (s *Share) trackerWarnings() (all []string) {
	for _, t := range s.Trackers {
		if t.Kind == TrackInterface {
			if name, err := netif.ResolveName(t.Subject); err != nil {
				all = append(all, fmt.Sprintf("tracker %s: %v; correct the network, or add the address", t.Name, err))
			} else if _, err := net.InterfaceByName(name); err != nil {
				all = append(all, fmt.Sprintf("tracker %s: this machine has no interface %s; correct the name, or create the interface; if the name differs between the directors, write the interface's network", t.Name, t.Subject))
			}
		}
		if t.Kind != TrackCommand {
			continue
		}
		if warning := programWarning(append([]string{t.Subject}, t.Args...), t.User); warning != "" {
			all = append(all, fmt.Sprintf("tracker %s: %s", t.Name, warning))
		}
	}
	return all
}
