package setup

import (
	"context"
	"slices"

	"saru/internal/config"
	"saru/internal/saru/preflight"
	"saru/internal/saru/settings"
	"saru/internal/seal"
)

// These are the values of --ignore.
const (
	mistakeInterface = "interface"
	mistakeKey       = "key"
)

// refuseMistakes returns an error if the files name the wrong interface, or if the other directors
// run with another key. cfg is the result of Files.Check, and has a throwaway key.
func (c *Command) refuseMistakes(ctx context.Context, files Files, cfg *settings.Config) error {
	refuse := func(mistake, text string) error {
		return config.Invalidf("nothing was written: %s (to go on anyway, add --ignore %s)", text, mistake)
	}
	for _, s := range cfg.Shares {
		if text := preflight.DescribeWrongInterface(ctx, s); text != "" && !slices.Contains(c.Ignore, mistakeInterface) {
			return refuse(mistakeInterface, text)
		}
	}
	if slices.Contains(c.Ignore, mistakeKey) {
		return nil
	}
	key := files[keyFileName]
	if key == nil {
		have, err := ReadFiles(c.configDir())
		if err != nil {
			// A dry run works without the right to read the key, and Files.Write reports the error.
			return nil
		}
		key = have[keyFileName]
	}
	// All shares have one key. Without a key file init makes a new key, which no peer can have, so
	// the throwaway key gives the same result.
	first := cfg.Shares[0]
	if key != nil {
		var err error
		if first.Keys, err = seal.ParseKeyring(key); err != nil {
			// Files.Write reports the error.
			return nil
		}
	}
	if text := preflight.DescribeWrongKey(ctx, first); text != "" {
		return refuse(mistakeKey, text)
	}
	return nil
}
