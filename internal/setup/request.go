package setup

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"

	checks "saru/internal/checkd/settings"
	"saru/internal/config"
	"saru/internal/input"
)

// valueNone is the value of --from or --gateway that asks for no old configuration or no
// gateway, instead of a guessed one.
const valueNone = "none"

// A Request has the flags of 'saru init' that describe the cluster. They override the
// configuration that ConvertFrom names.
type Request struct {
	ConvertFrom                  string
	VirtualAddrs, Peers, Servers ListFlag
	PreferredDirectors           ListFlag
	Interface, NATGateway        string
	ClusterName, Mode, Target    string
	// IsRouted stands for the Mode "routed".
	IsRouted bool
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

// A Dialog asks the operator on the terminal for the settings that the flags leave open. With
// a nil Dialog nothing is asked, and every answer is empty.
type Dialog struct {
	In  *bufio.Reader
	Out io.Writer

	// inputEnded is true if the input ended at a question.
	inputEnded bool
}

func (d *Dialog) cannotAsk() bool { return d == nil || d.inputEnded }

// ask returns a line of input, or the suggestion for an empty line.
func (d *Dialog) ask(question, suggestion string) string {
	if d.cannotAsk() {
		return ""
	}
	if suggestion != "" {
		question += " [" + suggestion + "]"
	}
	fmt.Fprintf(d.Out, "%s: ", question)
	line, err := d.In.ReadString('\n')
	if err != nil {
		fmt.Fprintln(d.Out)
		d.inputEnded = true
		// The missing answer is reported as a missing flag.
		return ""
	}
	return cmp.Or(strings.TrimSpace(line), suggestion)
}

func (d *Dialog) askList(l *ListFlag, question string) {
	if len(*l) == 0 {
		// Set never fails.
		_ = l.Set(d.ask(question, ""))
	}
}

// fillMissingSettings fills the gaps in r from the old configuration and from the dialog, and returns the
// old configuration with the flags applied.
func (r *Request) fillMissingSettings(ctx context.Context, m *Machine, d *Dialog) (*importedConfig, error) {
	if err := r.applyModeFlags(); err != nil {
		return nil, err
	}
	likely := ""
	if r.ConvertFrom == "" && len(r.VirtualAddrs) == 0 {
		if likely = m.findExistingConfig(); likely != "" {
			r.ConvertFrom = d.ask(`Configuration to take over, or "none"`, likely)
		}
	}
	s, err := m.importConfig(ctx, r.ConvertFrom)
	if err != nil {
		return nil, err
	}
	if len(s.virtualAddrs)+len(s.groups)+len(r.VirtualAddrs) == 0 {
		if d.askList(&r.VirtualAddrs, "Virtual addresses with ports, such as 10.9.0.100:80"); len(r.VirtualAddrs) == 0 {
			if r.ConvertFrom != "" && r.ConvertFrom != valueNone {
				return nil, config.Invalidf("%s has no virtual address; name it with --address%s", cmp.Or(s.addrsFile, r.ConvertFrom), s.listTasks())
			}
			return nil, config.Invalidf("name the virtual address, as in --address 10.9.0.100:80, or a configuration to take over, as in --from %s", cmp.Or(likely, "keepalived.conf"))
		}
		if len(s.services) == 0 && r.Target != targetLocal {
			if d.askList(&r.Servers, "Real servers; leave empty if the directors answer clients themselves"); len(r.Servers) == 0 {
				if d.cannotAsk() {
					return nil, config.Invalidf("name the real servers with --servers, or use --target local")
				}
				r.Target = cmp.Or(r.Target, targetLocal)
			}
		}
	}
	if len(r.Peers) == 0 {
		r.Peers = s.peers
	}
	if d.askList(&r.Peers, "Addresses of the other directors"); len(r.Peers) == 0 {
		return nil, config.Invalidf("name the other directors by IPv4, as in --peers 10.9.0.3,10.9.0.4; a director without others names its own address")
	}
	if len(r.VirtualAddrs) == 0 && len(s.virtualAddrs) > maxNetworkLines {
		return nil, config.Invalidf("%s has more than %s virtual addresses; divide it between clusters", r.ConvertFrom, input.FormatCount(maxNetworkLines))
	}
	return s, s.applyFlags(ctx, m, r)
}
