package config

// migrationRules has the rules of all three daemons. Their sections have different names, apart
// from [cluster] and [control], where a common key has a common meaning. All rules see the file as
// it is stored, and a key has at most one rule that applies.
//
// No file says which release it was written for. So a rule must leave alone what today's
// 'saru init' writes, and what the manual shows.
var migrationRules = []rule{
	// Up to 0.6.0 every share without a mode flooded, and 'saru init' wrote only the MAC for that mode.
	{
		section: "share", key: "mode", value: `"flood"`, reason: "the share sets a shared mac",
		applies: func(s *section) bool { return !s.has("mode") && hasSharedMAC(s) },
	},
	{
		section: "share", key: "mode", value: `"flood"`, reason: "xdp = true drops flooded packets",
		applies: func(s *section) bool { return !s.has("mode") && !hasSharedMAC(s) && s.lookUp("xdp") == "true" },
	},
}

func hasSharedMAC(share *section) bool {
	return share.lookUp("mac") != "" || share.lookUp("inside.mac") != ""
}
