package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"saru/internal/config"
)

// AddOfflineFlag gives a command "check [FILE]" the flag --offline, with which validate runs in place
// of the command. FILE stands for --config in both cases.
func AddOfflineFlag(check *cobra.Command, f *Flags, validate func(path string) error) {
	isOffline := check.Flags().Bool("offline", false, "validate only the file, on any machine and as any user")
	check.Long += `

--offline validates one file under any name, as for CI or Ansible. It needs no
root, key, network or other file. The exit status is 0, or 2 for a mistake.`
	checkDirector := check.RunE
	check.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			f.ConfigPath = args[0]
		}
		if !*isOffline {
			return checkDirector(cmd, args)
		}
		if err := validate(f.ConfigPath); err != nil {
			return err
		}
		// validate has just read the file. One that came through a pipe is empty now, and gets no notes.
		text, _ := config.ReadFile(f.ConfigPath)
		for _, note := range config.Migrate(text).Notes {
			fmt.Fprintln(cmd.OutOrStdout(), note)
		}
		_, err := fmt.Fprintln(cmd.OutOrStdout(), f.ConfigPath, "is valid")
		return err
	}
}
