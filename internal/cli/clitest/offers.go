package clitest

import (
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Offers returns each command below c under all its names, with the numbers of
// arguments that it accepts, and with its flags, their short forms and their defaults.
func Offers(c *cobra.Command) []string { return offers(c, c.Name()) }

func offers(c *cobra.Command, path string) []string {
	all := []string{path}
	for args := []string{}; c.Args != nil && len(args) <= 3; args = append(args, "1") {
		if c.ValidateArgs(args) == nil {
			all = append(all, fmt.Sprintf("%s with %d arguments", path, len(args)))
		}
	}
	flag := func(f *pflag.Flag) {
		name := path + " --" + f.Name
		all = append(all, name+" "+f.Value.Type(), fmt.Sprintf("%s = %q", name, f.DefValue))
		if f.Shorthand != "" {
			all = append(all, name+" is -"+f.Shorthand)
		}
	}
	c.InheritedFlags().VisitAll(flag) // which gives c its parents' first
	c.LocalFlags().VisitAll(flag)
	for _, sub := range c.Commands() {
		if !ours(sub) {
			continue
		}
		for _, name := range append(sub.Aliases, sub.Name()) {
			all = append(all, offers(sub, path+" "+name)...)
		}
	}
	return all
}
