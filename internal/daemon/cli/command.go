package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/coreos/go-systemd/v22/daemon"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"saru/internal/base/input"
	"saru/internal/base/printable"
	"saru/internal/base/private"
	"saru/internal/base/task"
	"saru/internal/config"
	"saru/internal/daemon/program"
)

// A Program describes one daemon's command line: its name, version, help texts and main
// function.
type Program struct {
	Name, ShortHelp, Version string
	// LongHelp and Example are the help of the program as a whole.
	LongHelp, Example string
	// RunHelp explains what the daemon does at its start and at its end.
	RunHelp string
	// Hints has the remedy for each word that an operator may take for a command of this
	// program, and that is none.
	Hints map[string]string
	// DefaultConfigPath is the default of --config.
	DefaultConfigPath string
	// KeepFlagHelp is the help text of --keep. If it is empty, there is no such flag.
	KeepFlagHelp string

	// Run is the daemon: it reads f's configuration, works until ctx ends and
	// calls ready once everything works.
	Run func(ctx context.Context, log *slog.Logger, f *Flags, ready func()) error
}

// Flags are the flags that all daemons have.
type Flags struct {
	ConfigPath string
	// ControlSocket is the control socket of the daemon to ask. If it is empty, the configuration
	// names the socket.
	ControlSocket   string
	KeepKernelState bool
	Debug           bool
	// LogLevel is the log's current level. At the start it follows Debug.
	LogLevel slog.LevelVar

	syslogFacility string
}

// An ExitError is the exit status of a command that has already printed its error.
type ExitError int

func (e ExitError) Error() string { return fmt.Sprintf("exit status %d", int(e)) }

// Main runs the command line until it is done or a signal ends it, and returns the
// exit status.
func Main(root *cobra.Command) int {
	ctx, stop := signalContext()
	defer stop()
	fitHeapIntoAddressSpace()
	input.AllowStreams(ctx, listPossiblePaths(os.Args[1:])...)
	err := root.ExecuteContext(ctx)
	if exit, ok := errors.AsType[ExitError](err); ok {
		return int(exit)
	}
	if errors.Is(err, input.ErrStopped) {
		// Readers wrap their errors as bad input, which this is not.
		err = input.ErrStopped
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s%s: %s\n", JournalPrefix(os.Stderr, slog.LevelError), root.Name(), formatErrorOnOneLine(err))
	}
	return config.ExitStatus(err)
}

// listPossiblePaths returns the arguments and the values of the flags.
func listPossiblePaths(args []string) (paths []string) {
	for _, arg := range args {
		if strings.HasPrefix(arg, "--") {
			_, arg, _ = strings.Cut(arg, "=")
		}
		paths = append(paths, arg)
		// 'saru init' takes DIRECTOR=FILE.
		if _, file, hasName := strings.Cut(arg, "="); hasName {
			paths = append(paths, file)
		}
	}
	return paths
}

// signalContext returns a context that ends at SIGTERM or SIGINT. From then on Ctrl-C kills the
// process. A second SIGTERM does not: a supervisor may signal both the process and its group.
func signalContext() (context.Context, context.CancelFunc) {
	signaled, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	ctx, cancel := context.WithCancel(context.Background())
	detach := context.AfterFunc(signaled, func() {
		signal.Reset(syscall.SIGINT)
		cancel()
	})
	return ctx, func() {
		detach()
		stop()
		cancel()
	}
}

// formatErrorOnOneLine formats an error on one line, even a joined one.
func formatErrorOnOneLine(err error) string {
	return strings.ReplaceAll(printable.Text(err.Error()), "\n", "; ")
}

// BareRootCommand returns a command line without a daemon: it has only its help and "version".
func (p *Program) BareRootCommand() *cobra.Command {
	root := &cobra.Command{
		Use: p.Name + " [COMMAND]", Short: p.ShortHelp, Long: p.LongHelp, Example: p.Example, Version: p.Version, Args: NoArgs,
		SilenceErrors: true, SilenceUsage: true, Annotations: map[string]string{},
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	for _, action := range []string{"start", "stop", "restart"} {
		root.Annotations[hintPrefix+action] = fmt.Sprintf("use 'systemctl %s %s', or saru.target for all three daemons", action, p.Name)
	}
	for word, hint := range p.Hints {
		root.Annotations[hintPrefix+word] = hint
	}
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error { return explainExclusiveFlags(cmd) }
	root.SetFlagErrorFunc(explainFlagError)
	root.SetHelpFunc(func(cmd *cobra.Command, _ []string) { fmt.Fprint(cmd.OutOrStdout(), formatHelp(cmd)) })
	root.SetHelpCommand(helpCommand())
	root.SetGlobalNormalizationFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		// People expect both "-" and "_" to work.
		return pflag.NormalizedName(strings.ReplaceAll(name, "-", "_"))
	})
	root.AddCommand(p.versionCommand(), completionCommand(p.Name))
	return root
}

// DaemonCommand returns the command line of p: the daemon, "run" and "version". f is
// filled in when a command runs.
func (p *Program) DaemonCommand(f *Flags) *cobra.Command {
	root := p.BareRootCommand()
	root.RunE = func(cmd *cobra.Command, _ []string) error { return p.runDaemon(cmd.Context(), f) }
	root.PersistentFlags().StringVar(&f.ConfigPath, "config", p.DefaultConfigPath, "the configuration `file`")
	run := &cobra.Command{
		Use: "run", Short: "Run the daemon in the foreground (the default)", Args: NoArgs, RunE: root.RunE,
		Long:    "Run the daemon in the foreground, as its service does. This is the default\ncommand.\n\n" + p.RunHelp,
		Example: "  " + p.Name + " run --debug",
	}
	for _, c := range []*cobra.Command{root, run} {
		c.Flags().BoolVar(&f.Debug, "debug", false, "log debug messages, also to the terminal")
		c.Flags().StringVar(&f.syslogFacility, "log_facility", defaultFacility(),
			"where to log: a syslog `facility`, or - for the terminal (default: daemon, or - on a machine without syslog)")
		if p.KeepFlagHelp != "" {
			c.Flags().BoolVar(&f.KeepKernelState, "keep", false, p.KeepFlagHelp)
		}
	}
	root.AddCommand(run)
	return root
}

func (p *Program) runDaemon(ctx context.Context, f *Flags) error {
	if f.Debug {
		f.LogLevel.Set(slog.LevelDebug)
	}
	log, flush, err := NewLogger(p.Name, f.syslogFacility, &f.LogLevel)
	if err != nil {
		return err
	}
	defer flush()
	if f.Debug && f.syslogFacility != "-" && hasSyslog() && !isJournal(os.Stderr) {
		terminal, flushTerminal := newTerminalLogger(os.Stderr, &f.LogLevel)
		defer flushTerminal()
		log = slog.New(slog.NewMultiHandler(log.Handler(), terminal.Handler()))
	}
	// Libraries such as net/http use the default logger, and must not block on the log's
	// reader either.
	SetDefaultLogger(log)
	// The log's reader may go away, and Go would then exit on SIGPIPE. Unlike a signal that
	// is ignored, one that is caught has its usual effect on the programs that the daemon runs.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	if err := private.RestrictConfigFiles(f.ConfigPath); err != nil {
		log.Warn(readableFileWarning, "err", err)
	}
	go program.ReapOrphans(ctx)
	err = p.Run(ctx, log, f, func() {
		log.Info("ready")
		task.NotifySystemd(log, slog.LevelWarn, daemon.SdNotifyReady)
	})
	if errors.Is(err, input.ErrStopped) {
		log.Info(input.ErrStopped.Error())
		return nil
	}
	return err
}

func (p *Program) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version", Args: NoArgs,
		Long: `Print the version of this program. After an upgrade, the daemon runs the
previous version until it is restarted.`,
		Example: "  " + p.Name + " version",
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprintln(cmd.OutOrStdout(), p.Name, p.Version)
			return err
		},
	}
}

// defaultFacility returns "daemon", or "-" for the terminal if there is no syslog socket,
// so that an error is one line on the terminal.
func defaultFacility() string {
	if !hasSyslog() {
		return "-"
	}
	return "daemon"
}

func hasSyslog() bool {
	_, err := os.Stat("/dev/log")
	return !errors.Is(err, os.ErrNotExist)
}
