package cli

import (
	_ "embed"
	"runtime/debug"
	"strings"
)

// releaseNumber comes from the only file that has it. packaging/dist/version.sh reads the file
// too, and adds the commit for the programs and packages that make builds.
//
//go:embed VERSION
var releaseNumber string

// Version returns linked, which is the version that the linker has set. A plain "go build"
// sets none, and gets the release's number with the commit, if Go has recorded one.
func Version(linked string) string {
	if linked != "" {
		return linked
	}
	var settings []debug.BuildSetting
	if info, ok := debug.ReadBuildInfo(); ok {
		settings = info.Settings
	}
	return formatVersion(strings.TrimSpace(releaseNumber), settings)
}

func formatVersion(number string, settings []debug.BuildSetting) string {
	const shortHashLen = 7
	var commit, dirty string
	for _, s := range settings {
		switch {
		case s.Key == "vcs.revision":
			commit = "+g" + s.Value[:min(len(s.Value), shortHashLen)]
		case s.Key == "vcs.modified" && s.Value == "true":
			dirty = "+dirty"
		}
	}
	return number + commit + dirty
}
