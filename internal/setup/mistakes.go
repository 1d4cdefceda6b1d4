package setup

import (
	"context"
	"fmt"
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

// likelyMistakes has the cause and the remedy of each mistake that --ignore does not name, or "".
//
// They are only likely: a router may send an address to any interface, and the key may be copied
// afterwards. Such lines gave working clusters in 0.2.0, so each mistake becomes a task. Only
// --force stops at one, because it would replace files that may work.
type likelyMistakes struct {
	wrongInterface, wrongKey string
}

// findMistakes finds out whether the files name the wrong interface, and whether the other
// directors run with another key. cfg is the result of Files.Check, and has a throwaway key.
func (c *Command) findMistakes(ctx context.Context, files Files, cfg *settings.Config) (found likelyMistakes) {
	for _, s := range cfg.Shares {
		if found.wrongInterface == "" && !slices.Contains(c.Ignore, mistakeInterface) {
			found.wrongInterface = preflight.DescribeWrongInterface(ctx, s)
		}
	}
	if !slices.Contains(c.Ignore, mistakeKey) {
		if keys := c.surveyKeys(ctx, files, cfg.Shares[0]); !keys.IsServing {
			found.wrongKey = keys.DescribeWrongKey(c.StartDaemons)
		}
	}
	return found
}

// surveyKeys looks only at the first share, since all shares have one key.
func (c *Command) surveyKeys(ctx context.Context, files Files, first *settings.Share) preflight.KeySurvey {
	key := files[keyFileName]
	if key == nil {
		have, err := ReadFiles(c.configDir())
		if err != nil {
			// A dry run works without the right to read the key, and Files.Write reports the error.
			return preflight.KeySurvey{}
		}
		key = have[keyFileName]
	}
	// Without a key file init makes a new key, which no peer can have, so the throwaway key gives
	// the same result.
	if key != nil {
		var err error
		if first.Keys, err = seal.ParseKeyring(key); err != nil {
			// Files.Write reports the error.
			return preflight.KeySurvey{}
		}
	}
	return preflight.SurveyKeys(ctx, first)
}

// refuse returns an error for the first mistake, or nil if there is none.
func (m likelyMistakes) refuse() error {
	const format = "nothing was written: %s (to go on anyway, add --ignore %s)"
	if m.wrongInterface != "" {
		return config.Invalidf(format, m.wrongInterface, mistakeInterface)
	}
	if m.wrongKey != "" {
		return config.Invalidf(format, m.wrongKey, mistakeKey)
	}
	return nil
}

// listTasks returns a remark for each mistake.
func (c *Command) listTasks(m likelyMistakes) (tasks []string) {
	if m.wrongInterface != "" {
		how := "run init again with that --interface, and with --force"
		if c.Import {
			how = "edit this file"
		}
		tasks = append(tasks, fmt.Sprintf("%s: %s%s: %s. If a router sends the address to the present interface, change nothing",
			saruFileName, taskPrefix, m.wrongInterface, how))
	}
	if m.wrongKey != "" {
		tasks = append(tasks, keyFileName+": "+taskPrefix+m.wrongKey)
	}
	return tasks
}
