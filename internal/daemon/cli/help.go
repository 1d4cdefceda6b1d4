package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"saru/internal/config"
)

// helpWidth leaves the last of 80 columns free.
const helpWidth = 79

// otherGroupTitle is the heading of the commands that no AddGroup has named.
const otherGroupTitle = "Other commands"

// The help lists commands in the order of an operator's work. Cobra has this switch only for
// the whole process.
func init() { cobra.EnableCommandSorting = false }

// AddGroup adds commands to root. The help and the manual page list them under title, in
// this order.
func AddGroup(root *cobra.Command, title string, commands ...*cobra.Command) {
	root.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, c := range commands {
		c.GroupID = title
	}
	root.AddCommand(commands...)
}

// A CommandGroup is the commands under one heading of the help.
type CommandGroup struct {
	Title    string
	Commands []*cobra.Command
}

// ListGroups returns the visible commands below parent, by their headings.
func ListGroups(parent *cobra.Command) (groups []CommandGroup) {
	rest := &cobra.Group{Title: otherGroupTitle}
	if len(parent.Groups()) == 0 {
		rest.Title = "Commands"
	}
	for _, g := range append(slices.Clone(parent.Groups()), rest) {
		commands := slices.DeleteFunc(slices.Clone(parent.Commands()), func(c *cobra.Command) bool {
			return c.GroupID != g.ID || !c.IsAvailableCommand()
		})
		if len(commands) > 0 {
			groups = append(groups, CommandGroup{g.Title, commands})
		}
	}
	return groups
}

// Synopsis returns the command with its program and its arguments.
func Synopsis(c *cobra.Command) string {
	return c.CommandPath() + strings.TrimPrefix(c.Use, c.Name())
}

// DescribeFlag returns a flag as one types it, and its help with its default.
func DescribeFlag(f *pflag.Flag) (form, help string) {
	value, help := pflag.UnquoteUsage(f)
	form = "--" + f.Name
	if f.Shorthand != "" {
		form = "-" + f.Shorthand + ", " + form
	}
	if value != "" {
		form += " " + strings.ToUpper(value)
	}
	// A help text states the default itself if that depends on the machine.
	if !slices.Contains([]string{"", "false", "0", "0s", "[]"}, f.DefValue) && !strings.Contains(help, "(default") {
		help += " (default: " + f.DefValue + ")"
	}
	return form, help
}

func formatHelp(c *cobra.Command) string {
	var b strings.Builder
	about := cmp.Or(c.Long, c.Short)
	fmt.Fprintf(&b, "%s\n\nUsage:\n  %s\n", strings.TrimSpace(about), Synopsis(c))
	if len(c.Aliases) > 0 {
		fmt.Fprintf(&b, "\nAlso called:\n  %s\n", strings.Join(c.Aliases, ", "))
	}
	for _, g := range ListGroups(c) {
		fmt.Fprintf(&b, "\n%s:\n", g.Title)
		for _, sub := range g.Commands {
			b.WriteString(wrapAfterLabel(fmt.Sprintf("  %-10s  ", sub.Name()), sub.Short, helpWidth))
		}
	}
	if c.Example != "" {
		fmt.Fprintf(&b, "\nExamples:\n%s\n", c.Example)
	}
	b.WriteString("\nOptions:\n")
	var forms, helps []string
	width := 0
	for _, flags := range []*pflag.FlagSet{c.LocalFlags(), c.InheritedFlags()} {
		flags.VisitAll(func(f *pflag.Flag) {
			if form, help := DescribeFlag(f); !f.Hidden {
				forms = append(forms, form)
				helps = append(helps, help)
				width = max(width, len(form))
			}
		})
	}
	for i, form := range forms {
		b.WriteString(wrapAfterLabel(fmt.Sprintf("  %-*s  ", width, form), helps[i], helpWidth))
	}
	if c.HasAvailableSubCommands() {
		fmt.Fprintf(&b, "\n'%s COMMAND --help' explains a command, and 'man %s' all.\n", c.CommandPath(), c.Root().Name())
	}
	return b.String()
}

// wrapAfterLabel returns label and text as lines of at most width characters, unless a word
// is longer. Further lines are indented by the label's width.
func wrapAfterLabel(label, text string, width int) string {
	var b strings.Builder
	indent, line := len([]rune(label)), []rune(label)
	for gap := ""; text != ""; {
		word, _, _ := strings.Cut(text, " ")
		if len(line) > indent && len(line)+len(gap)+len([]rune(word)) > width {
			b.WriteString(string(line) + "\n")
			line, gap = []rune(strings.Repeat(" ", indent)), ""
		}
		line = append(line, []rune(gap+word)...)
		// The gaps between the columns of a table keep their widths.
		rest := strings.TrimLeft(text[len(word):], " ")
		gap, text = text[len(word):len(text)-len(rest)], rest
	}
	return b.String() + string(line) + "\n"
}

// helpCommand replaces cobra's, which answers a mistyped command with the list of all.
func helpCommand() *cobra.Command {
	return &cobra.Command{
		Use: "help [COMMAND]", Short: "Explain a command",
		ValidArgsFunction: func(cmd *cobra.Command, args []string, _ string) (names []string, _ cobra.ShellCompDirective) {
			if parent, rest, err := cmd.Root().Find(args); err == nil && len(rest) == 0 {
				for _, g := range ListGroups(parent) {
					for _, c := range g.Commands {
						names = append(names, c.Name())
					}
				}
			}
			return names, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			c, rest, err := cmd.Root().Find(args)
			if err != nil {
				return err
			}
			if len(rest) > 0 && c.HasAvailableSubCommands() {
				return explainUnknownCommand(c, rest[0])
			}
			c.InitDefaultHelpFlag()
			c.InitDefaultVersionFlag()
			return c.Help()
		},
	}
}

// completionCommand replaces cobra's, whose help is wider than 80 columns and has no plain
// errors.
func completionCommand(program string) *cobra.Command {
	var omitsDescriptions bool
	cmd := &cobra.Command{
		Use: "completion SHELL", Short: "Print the script with which a shell completes the commands",
		Long: `Print the script with which a shell completes commands and options. SHELL is
bash, zsh, fish or powershell. The packages install the first three.`,
		Example:   "  " + program + " completion bash > /etc/bash_completion.d/" + program,
		ValidArgs: []string{"bash", "zsh", "fish", "powershell"},
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			return ArgsAsInUse(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cmd.Help()
			}
			root, w := cmd.Root(), cmd.OutOrStdout()
			switch shell := args[0]; {
			case shell == "bash":
				return root.GenBashCompletionV2(w, !omitsDescriptions)
			case shell == "fish":
				return root.GenFishCompletion(w, !omitsDescriptions)
			case shell == "zsh" && omitsDescriptions:
				return root.GenZshCompletionNoDesc(w)
			case shell == "zsh":
				return root.GenZshCompletion(w)
			case shell == "powershell" && omitsDescriptions:
				return root.GenPowerShellCompletion(w)
			case shell == "powershell":
				return root.GenPowerShellCompletionWithDesc(w)
			}
			return config.Invalidf("shell %q: use bash, zsh, fish or powershell", args[0])
		},
	}
	cmd.Flags().BoolVar(&omitsDescriptions, "no_descriptions", false, "complete the names without their descriptions")
	return cmd
}
