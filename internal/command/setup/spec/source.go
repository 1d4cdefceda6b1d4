// Package spec has the values that the steps of 'saru init' hand on: a Source is what was read, and
// a Cluster is what was decided. It has no rule that decides, and no I/O of its own.
package spec

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"saru/health"
	checks "saru/internal/checkd/settings"
	"saru/internal/command/configdir"
	"saru/internal/command/setup/machine"
	"saru/internal/command/setup/read/vrrp"
)

// A Source has the settings that were read from the configuration of keepalived,
// heartbeat, ldirectord or mon, or from the IPVS table, with --address and --servers applied.
type Source struct {
	checks.Report

	// Partners is empty if --from names only this director's file.
	Partners []Partner
	// SourceDigests has a digest of each configuration file that was read, the partners' too.
	SourceDigests map[string]bool

	VirtualAddrs []VirtualAddr
	// AddrsFile is the file that should have the addresses, if that is not the file of --from.
	AddrsFile string
	// Peers and PingHosts are addresses or host names.
	Peers, PingHosts []string
	// HeartbeatLinks are the interfaces over which heartbeat talked.
	HeartbeatLinks []LocatedText
	SyncDaemon     vrrp.SyncDaemon
	OldProgram     OldProgram
	// Groups have all VirtualAddrs, unless the source moves no addresses itself.
	Groups []*Group
	// SilenceTolerances is empty if the source moves no addresses itself.
	SilenceTolerances []SilenceTolerance

	// ScriptTasks repeats the tasks about scripts that use keepalived.
	ScriptTasks []checks.Remark
	// ScriptPaths has the scripts on whose text the conversion depends.
	ScriptPaths     []string
	HasUnicastPeers bool

	CheckdConfig *checks.File
	// Services are the validated services of CheckdConfig.
	Services []health.Service
	// CheckdRemarks are the remarks of checkd's readers on the old configuration.
	CheckdRemarks []checks.Remark
}

// A VirtualAddr is an address that the directors share.
type VirtualAddr struct {
	netip.Addr
	// Device is the address's interface, or "" if the source names none.
	Device string
	// Port is the port given with --address, or 0.
	Port uint16
	// OtherProtocol is the protocol of that port, or "" for TCP.
	OtherProtocol string
	// PrefixLen is the prefix length of the address's LAN, or 0.
	PrefixLen int
	// Options are further words of 'ip address add', such as "label eth0:1". They apply only
	// where the owner has the address on its interface.
	Options string
	At      checks.FileLine
}

func (v VirtualAddr) Network() netip.Prefix { return netip.PrefixFrom(v.Addr, v.PrefixLen).Masked() }

func (v VirtualAddr) IsFirstOfNetwork() bool {
	return v.PrefixLen > 0 && v.PrefixLen < v.BitLen() && v.Network().Addr() == v.Addr
}

func (v VirtualAddr) HasPort() bool { return v.Port != 0 }

func (src *Source) AddConnectCheck() checks.StringList {
	return checks.StringList{src.CheckdConfig.AddCheck(&checks.Check{Connect: new(health.Plain)})}
}

// BuildServices validates CheckdConfig, and sets Services. report has the errors and remarks
// from reading the files.
func (src *Source) BuildServices(ctx context.Context, m *machine.Machine, report *checks.Report) error {
	built, err := src.CheckdConfig.Build(ctx, m.Resolver, report)
	if err == nil {
		src.Services, src.CheckdRemarks = built.Services, report.ListRemarks()
	}
	return err
}

// HostPrefix returns the network that has only a.
func HostPrefix(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

// An OldProgram has the facts on which the steps of the switch to saru depend.
type OldProgram struct {
	// RunsVRRPOnHost is false if the steps cannot reach keepalived, as in a container.
	RunsVRRPOnHost bool
	HasSyncDaemon  bool
	// HasVirtualInterfaces is set for use_vmac and use_ipvlan, whose addresses saru cannot adopt.
	HasVirtualInterfaces bool
	// HasStopScript is set if keepalived runs a script when it stops in order.
	HasStopScript bool
}

// A Partner is another director whose file --from names.
type Partner struct {
	// Host is the name or the address in the flag.
	Host, File string
	Addr       netip.Addr
	// Config is the content of the file, once it is read.
	Config *Source
}

// A SilenceTolerance is how long the old program waited for a silent owner.
type SilenceTolerance struct {
	At checks.FileLine
	// Source names who waited, as in "vrrp_instance VI_1" or "heartbeat".
	Source   string
	Duration time.Duration
}

func (src *Source) HasVRRP() bool { return len(src.Groups) > 0 && src.Groups[0].Leader != nil }

func (src *Source) HasResourcesThatMustNotRunTwice() bool {
	return slices.ContainsFunc(src.Groups, func(g *Group) bool { return MustNotRunTwice(g.Resources) })
}

// AddGroup adds a group, and its addresses to the virtual addresses.
func (src *Source) AddGroup(g *Group) {
	src.Groups, src.VirtualAddrs = append(src.Groups, g), append(src.VirtualAddrs, g.Addrs...)
}

// ListGroupsOfAllDirectors returns this director's groups, and then their counterparts.
func (src *Source) ListGroupsOfAllDirectors() []*Group {
	all := slices.Clone(src.Groups)
	for _, g := range src.Groups {
		for _, other := range g.Counterparts {
			all = append(all, g.WithPartsOf(other))
		}
	}
	return all
}

// AddressFlagLocation is the place of the addresses that only --address has.
var AddressFlagLocation = checks.FileLine{File: "--address"}

const ProtocolTCP = "tcp"

func ContainsAddr(addrs []VirtualAddr, a netip.Addr) bool {
	return slices.ContainsFunc(addrs, func(v VirtualAddr) bool { return v.Addr == a })
}

func NewTaskf(file, format string, args ...any) checks.Remark {
	return checks.Remark{At: InFile(file), Kind: checks.RemarkTask, Text: fmt.Sprintf(format, args...)}
}

func NewNotes(texts ...string) (all []checks.Remark) {
	for _, text := range texts {
		all = append(all, checks.Remark{Text: text})
	}
	return all
}

// These are the places of remarks on the new files.
var InSaruFile, InCheckdFile = InFile(configdir.SaruFile), InFile(configdir.CheckdFile)

// InFile is the place of a remark on a whole file.
func InFile(file string) checks.FileLine { return checks.FileLine{File: file} }

// SortedRemarks returns the remarks in the order of the files, but with the tasks last.
func (src *Source) SortedRemarks() []checks.Remark {
	all := slices.Concat(src.CheckdRemarks, src.ListRemarks())
	// The partners' files mostly repeat this director's.
	isKnown := map[string]bool{}
	for _, r := range all {
		isKnown[r.Text] = true
	}
	for _, p := range src.Partners {
		for _, r := range slices.Concat(p.Config.CheckdRemarks, p.Config.ListRemarks()) {
			if !isKnown[r.Text] {
				isKnown[r.Text] = true
				all = append(all, r)
			}
		}
	}
	for i := range all {
		all[i].At.File = src.nameFile(all[i].At.File)
	}
	slices.SortStableFunc(all, func(a, b checks.Remark) int { return a.At.Compare(b.At) })
	return append(SelectRemarks(all, checks.RemarkNote, checks.RemarkDetail), SelectRemarks(all, checks.RemarkTask)...)
}

func SelectRemarks(all []checks.Remark, kinds ...checks.RemarkKind) []checks.Remark {
	return slices.DeleteFunc(slices.Clone(all), func(r checks.Remark) bool { return !slices.Contains(kinds, r.Kind) })
}

// ListTasks returns the first tasks, each after a line break. They explain an error that keeps the
// remarks from being printed.
func (src *Source) ListTasks() (text string) {
	const most = 5
	tasks := SelectRemarks(src.SortedRemarks(), checks.RemarkTask)
	for _, task := range tasks[:min(len(tasks), most)] {
		task.Kind = checks.RemarkNote
		text += "\n" + task.String()
	}
	return text
}

// nameFile returns what the remarks call a file. The path of a pipe would say nothing.
func (src *Source) nameFile(file string) string {
	for _, p := range src.Partners {
		if p.File == file && strings.HasPrefix(file, "/dev/") {
			return p.Host + ":keepalived.conf"
		}
	}
	return file
}

// SuggestFromFlags returns the flags that fetch the files of directors, for bash.
func SuggestFromFlags(directors []netip.Addr) string {
	var flags []string
	for _, a := range directors {
		flags = append(flags, fmt.Sprintf("--from %v=<(ssh %[1]v cat %s)", a, machine.KeepalivedPath))
	}
	return strings.Join(flags, " ")
}
