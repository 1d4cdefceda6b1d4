package config

import (
	"cmp"
	"fmt"
	"strconv"
)

// migrationRules has the rules of all three daemons. Their sections have different names, apart
// from [cluster] and [control], where a common key has a common meaning. All rules see the file as
// it is stored, and a key has at most one rule that applies.
//
// No file says which release it was written for. So a rule must leave alone what today's
// 'saru init' writes, and what the manual shows.
var migrationRules = []rule{
	// Up to 0.6.0 every share without a mode flooded, and 'saru init' wrote only the MAC for that mode.
	{
		section: "share", key: "mode", value: always(`"flood"`), reason: "the share sets a shared mac",
		applies: func(s *section) bool { return !s.has("mode") && hasSharedMAC(s) },
	},
	{
		section: "share", key: "mode", value: always(`"flood"`), reason: "xdp = true drops flooded packets",
		applies: func(s *section) bool { return !s.has("mode") && !hasSharedMAC(s) && s.lookUp("xdp") == "true" },
	},
	// Up to 0.6.0 mode auto flooded where it could. Hosts may still have its shared MAC.
	{section: "share", key: "mode", value: always(`"forward"`), reason: "mode auto is gone", applies: isModeAuto},
	{
		section: "share", key: "mac", value: formatDefaultMAC, reason: "hosts may still have that MAC from mode auto",
		applies: func(s *section) bool { return isModeAuto(s) && s.lookUp("mac") == "" },
	},
}

func hasSharedMAC(share *section) bool {
	return share.lookUp("mac") != "" || share.lookUp("inside.mac") != ""
}

func always(value string) func(*section) string { return func(*section) string { return value } }

func isModeAuto(share *section) bool { return share.lookUp("mode") == "auto" }

// formatDefaultMAC returns the shared MAC that 0.6.0 derived from the share's ID.
func formatDefaultMAC(share *section) string {
	// The daemon refuses a file with a bad ID.
	id, _ := strconv.ParseUint(cmp.Or(share.lookUp("id"), "1"), 0, 8)
	return fmt.Sprintf(`"02:00:5e:00:01:%02x"`, id)
}
