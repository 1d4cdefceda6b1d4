// Package request is the operator's side of 'saru init': the flags, the questions that a terminal
// asks in their place, and the printed lines.
package request

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	checks "saru/internal/checkd/settings"
	"saru/internal/command/setup/machine"
	"saru/internal/config"
	"saru/internal/netif"
	"saru/internal/saru/settings"
)

// None is the value of --from or --gateway that asks for no old configuration or no
// gateway, instead of a guessed one.
const None = "none"

// A Request has the flags of 'saru init' that describe the cluster. They override the
// configuration that ConvertFrom names.
type Request struct {
	ConvertFrom                  string
	VirtualAddrs, Peers, Servers ListFlag
	PreferredDirectors, NextHops ListFlag
	Interface, NATGateway        string
	ClusterName, Mode, Target    string
	// FastPath is share.fast_path, or "".
	FastPath string
	// PrimaryCheck is the command of a tracker with primary = true, or "".
	PrimaryCheck string
	// HasFullNAT is share.full_nat.
	HasFullNAT bool
	// IsSticky divides the clients by their addresses alone, and IsNotSticky, which is --sticky=false,
	// by their ports. Without either the target decides.
	IsSticky, IsNotSticky bool
	// IsRouted stands for the Mode "routed".
	IsRouted bool

	// EarlierSources has the values of --from before the last one, which is in ConvertFrom.
	EarlierSources []string
	// TrimmedAddrs has the values of --address of which only the address is taken.
	TrimmedAddrs []string
	// InterfaceNetwork is the network that --interface has given in place of a name, or "".
	InterfaceNetwork string
	// formerMode is the value of --mode if that is an old spelling of Mode.
	formerMode string
	// WantsNewFiles is set by --force and --dry_run. Otherwise the files of an earlier run may stay.
	WantsNewFiles bool
}

// A ListFlag is a flag's values. Commas or spaces separate them, and the flag may repeat.
type ListFlag []string

// Set adds the values in text.
func (l *ListFlag) Set(text string) error {
	*l = append(*l, strings.FieldsFunc(text, func(c rune) bool { return c == ',' || checks.IsBlank(c) })...)
	return nil
}

func (l *ListFlag) String() string { return strings.Join(*l, ",") }

// Type names the value in the help.
func (*ListFlag) Type() string { return "list" }

const TargetLocal = "local"

// Options are the flags that say what becomes of the files.
type Options struct {
	// ConfigPath is the path of saru.toml.
	ConfigPath                           string
	Export, Import, DryRun, StartDaemons bool
	// Force replaces files that differ.
	Force bool
	// IsVerbose makes a conversion print also what needs no attention.
	IsVerbose bool
	// Ignore names the likely mistakes that the command does not look for.
	Ignore ListFlag
}

// ConfigDir returns the folder of the files.
func (o Options) ConfigDir() string { return filepath.Dir(o.ConfigPath) }

// These are the values of --ignore.
const (
	MistakeInterface = "interface"
	MistakeKey       = "key"
)

// A FromFlag collects the values of --from.
type FromFlag Request

// FromFlag returns the value of --from, which may repeat.
func (r *Request) FromFlag() *FromFlag { return (*FromFlag)(r) }

// Set adds FILE or DIRECTOR=FILE.
func (f *FromFlag) Set(text string) error {
	if f.ConvertFrom != "" {
		f.EarlierSources = append(f.EarlierSources, f.ConvertFrom)
	}
	f.ConvertFrom = text
	return nil
}

func (f *FromFlag) String() string { return f.ConvertFrom }

// Type names the value in the help.
func (*FromFlag) Type() string { return "string" }

func (r *Request) IsConversion() bool { return r.ConvertFrom != "" && r.ConvertFrom != None }

// IsTargetLocal reports whether the directors answer clients themselves.
func (r *Request) IsTargetLocal() bool { return r.Target == TargetLocal }

func (r *Request) IsModeSingle() bool { return r.Mode == settings.ModeSingle.String() }

func (r *Request) IsModeRouted() bool { return r.Mode == settings.ModeRouted.String() }

func (r *Request) IsModeSpread() bool { return r.Mode == settings.ModeSpread.String() }

// HasNoFilter reports whether each director forwards all packets that it gets, which rules NAT out.
func (r *Request) HasNoFilter() bool { return r.IsModeRouted() || r.IsModeSpread() }

// HasGateway reports whether --gateway names an address.
func (r *Request) HasGateway() bool { return r.NATGateway != "" && r.NATGateway != None }

// DigestInputs must give the same result in all releases. So a new flag may count only if it is set.
func (r *Request) DigestInputs(sourceDigests map[string]bool) string {
	inputs := []string{
		r.VirtualAddrs.String(), r.Servers.String(), r.PreferredDirectors.String(),
		r.Interface, r.NATGateway, r.ClusterName, cmp.Or(r.formerMode, r.Mode), r.Target, r.FastPath,
	}
	if r.HasFullNAT {
		inputs = append(inputs, "full_nat")
	}
	if r.PrimaryCheck != "" {
		inputs = append(inputs, "primary_check", r.PrimaryCheck)
	}
	if r.IsSticky {
		inputs = append(inputs, "sticky")
	}
	if len(r.NextHops) > 0 {
		inputs = append(inputs, "next_hops", r.NextHops.String())
	}
	inputs = append(inputs, slices.Sorted(maps.Keys(sourceDigests))...)
	return fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(inputs, "\x00"))))
}

// Complete sets what some flags imply, and refuses those that contradict each other.
func (r *Request) Complete(m *machine.Machine) error {
	if err := r.applyModeFlags(); err != nil {
		return err
	}
	if err := r.applyPrimaryFlag(); err != nil {
		return err
	}
	return r.applyInterfaceFlag(m)
}

// migrateMode reads --mode as share.mode is read.
func (r *Request) migrateMode() {
	shares := config.PeekShares[struct{ Mode string }](fmt.Appendf(nil, "[share]\nmode = %q", r.Mode))
	if len(shares) == 1 && shares[0].Mode != r.Mode {
		r.formerMode = r.Mode
		r.Mode = shares[0].Mode
	}
}

// applyModeFlags validates --mode, on which the other flags depend. It turns --routed and
// --next_hops into the mode, and refuses the flags that the modes routed and spread rule out.
func (r *Request) applyModeFlags() error {
	r.Mode = strings.ToLower(strings.TrimSpace(r.Mode))
	if r.Mode != "" {
		r.migrateMode()
		if _, err := settings.ParseMode(r.Mode); err != nil {
			return err
		}
	}
	if r.IsRouted {
		if r.Mode != "" && !r.IsModeRouted() {
			return config.Invalidf("--routed is --mode routed, and does not go with --mode %q; leave one out", r.Mode)
		}
		r.Mode = settings.ModeRouted.String()
	}
	if err := r.applyNextHopsFlag(); err != nil {
		return err
	}
	switch {
	case r.IsModeSpread() && r.HasGateway():
		return config.Invalidf("--gateway: LVS-NAT does not work in mode spread; leave the flag out for direct routing, or use --mode single")
	case !r.IsModeRouted():
	case r.Interface != "":
		return config.Invalidf("--interface: in mode routed clients' packets may come by any interface; leave the flag out")
	case r.HasGateway():
		return config.Invalidf("--gateway: LVS-NAT does not work in mode routed; leave the flag out, and the real servers are reached by tunnel")
	}
	return r.applyFullNATFlag()
}

// applyNextHopsFlag makes --next_hops choose mode spread.
func (r *Request) applyNextHopsFlag() error {
	switch {
	case len(r.NextHops) == 0:
	case r.Mode == "":
		r.Mode = settings.ModeSpread.String()
	case !r.IsModeSpread():
		return config.Invalidf("--next_hops: mode %s has none; use --mode spread, or leave the flag out", r.Mode)
	}
	return nil
}

// applyFullNATFlag makes --full_nat choose mode single.
func (r *Request) applyFullNATFlag() error {
	single := settings.ModeSingle.String()
	switch {
	case !r.HasFullNAT:
		return nil
	case r.Mode != "" && r.Mode != single:
		return config.Invalidf("--full_nat: in mode %s a reply could reach another director; use --mode single, or leave the flag out", r.Mode)
	case r.HasGateway():
		return config.Invalidf("--gateway: with --full_nat the real servers need none; if they have a LAN of their own, add %s to --address instead", r.NATGateway)
	}
	r.Mode = single
	return nil
}

// applyPrimaryFlag sets what --primary_check implies, and refuses what contradicts it.
func (r *Request) applyPrimaryFlag() error {
	if r.PrimaryCheck == "" {
		return nil
	}
	single := settings.ModeSingle.String()
	r.PrimaryCheck = strings.TrimSpace(r.PrimaryCheck)
	if _, err := settings.SplitCommandLine(r.PrimaryCheck); err != nil {
		return config.Invalidf("--primary_check: %v", err)
	}
	switch {
	case r.IsConversion():
		return config.Invalidf("--primary_check sets up a new pair; leave out --from, or convert first and then add a [[track]] with primary = true")
	case len(r.Servers) > 0 || cmp.Or(r.Target, TargetLocal) != TargetLocal || r.HasFullNAT:
		return config.Invalidf("--primary_check is for a database on the directors; for real servers, leave it out and set primary = true in checkd.toml")
	case cmp.Or(r.Mode, single) != single:
		return config.Invalidf("--primary_check lets one director serve, and does not go with mode %s; leave the mode out", r.Mode)
	case len(r.PreferredDirectors) > 0:
		return config.Invalidf("--prefer: with --primary_check the virtual IP goes to the primary; leave the flag out")
	}
	r.ConvertFrom = ""
	r.Mode = single
	r.Target = TargetLocal
	return nil
}

// applyInterfaceFlag turns --interface into a name, or into "" for the default.
func (r *Request) applyInterfaceFlag(m *machine.Machine) (err error) {
	if r.Interface == settings.InterfaceAuto && !m.HasInterface(r.Interface) {
		r.Interface = ""
	}
	if netif.IsNetwork(r.Interface) {
		r.InterfaceNetwork = r.Interface
	}
	if r.Interface, err = netif.ResolveName(r.Interface); err != nil {
		return config.Invalidf("--interface: %v; 'ip -br address' lists the networks", err)
	}
	return nil
}
