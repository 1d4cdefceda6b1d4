package chaos

import (
	"regexp"

	"saru/test/lab"
)

var backendLine = regexp.MustCompile(`(?m)^backend *=.*\n`)

// backend returns the backend of the plan's directors. It draws nothing from the seed's
// generator, so a seed has the same steps with every backend.
func (p Plan) backend() lab.Backend {
	b := lab.TestedBackendOfSeed(p.Seed)
	if p.Config.Mode != "flood" {
		return b.WithoutXDP()
	}
	return b
}

// setBackend returns a saru.toml with b in place of the backend that 'saru init' wrote. It wrote
// none in mode routed, or if it is of a release.
func setBackend(text string, b lab.Backend) string {
	return backendLine.ReplaceAllLiteralString(text, b.ConfigLines())
}
