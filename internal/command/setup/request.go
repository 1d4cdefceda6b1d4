package setup

import (
	"cmp"
	"context"
	"strings"

	"saru/internal/base/input"
	checks "saru/internal/checkd/settings"
	"saru/internal/config"
)

// valueNone is the value of --from or --gateway that asks for no old configuration or no
// gateway, instead of a guessed one.
const valueNone = "none"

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
	// IsSticky divides the clients by their addresses alone.
	IsSticky bool
	// IsRouted stands for the Mode "routed".
	IsRouted bool

	// earlierSources has the values of --from before the last one, which is in ConvertFrom.
	earlierSources []string
	// interfaceNetwork is the network that --interface has given in place of a name, or "".
	interfaceNetwork string
	// floodReason says why the mode is flood, as in 0.2.0, although no flag asks for it.
	floodReason string
	// omitsPathCheck leaves the path check out, as 0.2.0 did.
	omitsPathCheck bool
	// ignoresPresentMode chooses the mode as on a director without files.
	ignoresPresentMode bool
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

// fillMissingSettings fills the gaps in r from the old configuration and from the dialog, and returns the
// old configuration with the flags applied.
func (r *Request) fillMissingSettings(ctx context.Context, m *Machine, d *Dialog) (*importedConfig, error) {
	if err := r.applyModeFlags(); err != nil {
		return nil, err
	}
	if err := r.applyPrimaryFlag(); err != nil {
		return nil, err
	}
	if err := r.applyInterfaceFlag(m); err != nil {
		return nil, err
	}
	likely := ""
	if r.ConvertFrom == "" && len(r.VirtualAddrs) == 0 && r.PrimaryCheck == "" {
		likely = m.findExistingConfig()
		if likely != "" {
			r.ConvertFrom = d.ask(askFrom, `Configuration to take over, or "none"`, likely)
		}
	}
	s, err := r.importSources(ctx, m)
	if err != nil {
		return nil, blame(err, askFrom)
	}
	asksForService := len(s.virtualAddrs)+len(s.groups)+len(r.VirtualAddrs) == 0
	if asksForService {
		d.askList(askAddress, &r.VirtualAddrs, "Virtual IPs with ports, such as 10.9.0.100:80")
		if len(r.VirtualAddrs) == 0 {
			if r.ConvertFrom != "" && r.ConvertFrom != valueNone {
				return nil, blame(config.Invalidf("%s has no virtual IP; name it with --address%s", cmp.Or(s.addrsFile, r.ConvertFrom), s.listTasks()), askAddress)
			}
			return nil, blame(config.Invalidf("name the virtual IP, as in --address 10.9.0.100:80, or a configuration to take over, as in --from %s", cmp.Or(likely, "keepalived.conf")), askAddress)
		}
	}
	if !asksForService {
		r.trimMisplacedSuffixes(s)
	}
	if err := s.applyAddressFlag(r.VirtualAddrs); err != nil {
		return nil, blame(err, askAddress)
	}
	if asksForService && len(s.services) == 0 && r.Target != targetLocal {
		d.askList(askServers, &r.Servers, "Real servers; leave empty if the directors answer clients themselves")
		if len(r.Servers) == 0 {
			if d.cannotAsk() {
				return nil, config.Invalidf("name the real servers with --servers, or use --target local")
			}
			r.Target = cmp.Or(r.Target, targetLocal)
		}
	}
	if err := s.applyServersFlag(ctx, m, r); err != nil {
		return nil, err
	}
	if len(r.Peers) == 0 {
		r.Peers = s.peers
	}
	d.askList(askPeers, &r.Peers, "Addresses of the other directors")
	if len(r.Peers) == 0 {
		return nil, blame(config.Invalidf("name the other directors by IPv4, as in --peers 10.9.0.3,10.9.0.4; a director without others names its own address"), askPeers)
	}
	if len(r.VirtualAddrs) == 0 && len(s.virtualAddrs) > maxNetworkLines {
		return nil, config.Invalidf("%s has more than %s virtual IPs; divide it between clusters", r.ConvertFrom, input.FormatCount(maxNetworkLines))
	}
	return s, nil
}
