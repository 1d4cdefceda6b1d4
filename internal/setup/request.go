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
)

// valueNone is the value of --from or --gateway that asks for no old configuration or no
// gateway, instead of a guessed one.
const none = "none"

// A Request has the flags of 'saru init' that describe the cluster. They override the
// configuration that From names.
type Request struct {
	From                      string
	Addresses, Peers, Servers List
	Interface, Gateway        string
	Name, Mode, Target        string
}

// A List is a flag's values. Commas or spaces separate them, and the flag may repeat.
type List []string

// Set adds the values in text.
func (l *List) Set(text string) error {
	*l = append(*l, strings.FieldsFunc(text, func(c rune) bool { return c == ',' || checks.IsBlank(c) })...)
	return nil
}

func (l *List) String() string { return strings.Join(*l, ",") }

// Type names the value in the help.
func (*List) Type() string { return "list" }

// A Dialog asks the operator on the terminal for the settings that the flags leave open. With
// a nil Dialog nothing is asked, and every answer is empty.
type Dialog struct {
	In  *bufio.Reader
	Out io.Writer

	// eof is true if the input ended at a question.
	eof bool
}

func (d *Dialog) cannotAsk() bool { return d == nil || d.eof }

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
		d.eof = true
		// The missing answer is reported as a missing flag.
		return ""
	}
	return cmp.Or(strings.TrimSpace(line), suggestion)
}

func (d *Dialog) askList(l *List, question string) {
	if len(*l) == 0 {
		// Set never fails.
		_ = l.Set(d.ask(question, ""))
	}
}

// complete fills the gaps in r from the old configuration and from the dialog, and returns the
// old configuration with the flags applied.
func (r *Request) complete(ctx context.Context, m *Machine, d *Dialog) (*sourceConfig, error) {
	likely := ""
	if r.From == "" && len(r.Addresses) == 0 {
		if likely = m.suggestSource(); likely != "" {
			r.From = d.ask(`Configuration to take over, or "none"`, likely)
		}
	}
	s, err := m.readSource(ctx, r.From)
	if err != nil {
		return nil, err
	}
	if len(s.virtualAddrs)+len(r.Addresses) == 0 {
		if d.askList(&r.Addresses, "Virtual addresses with ports, such as 10.9.0.100:80"); len(r.Addresses) == 0 {
			if r.From != "" && r.From != none {
				return nil, config.Invalidf("%s has no virtual address; name it with --address", r.From)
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
		return nil, config.Invalidf("name the other directors, as in --peers 10.9.0.3,10.9.0.4; a director without others names its own address")
	}
	return s, s.applyFlags(ctx, m, r)
}
