package keepalived

import (
	"slices"
	"strings"
)

// DefaultScriptUser runs keepalived's scripts if it exists and the file names no user.
const DefaultScriptUser = "keepalived_script"

// A Host answers what keepalived asked the machine before it ran a script. The zero Host stands for
// an unknown machine.
type Host struct {
	// RequireUser returns an error unless "user" or "user:group" exists, or the name is "".
	RequireUser func(name string) error
	// InspectScript says how a program's file and an existing user, or "" for root, fit together.
	InspectScript func(program, user string) ScriptAccess
}

// ScriptAccess is the result of Host.InspectScript. The facts about a missing file are false.
type ScriptAccess struct {
	// IsOpenToOthers is true if a user other than root can change or replace the file.
	IsOpenToOthers bool
	// IsClosedToUser is true if root can execute the file, and the user cannot.
	IsClosedToUser bool
	// HasFurtherGroups is true if the user is a member of a group besides the one of the script.
	HasFurtherGroups bool
}

// ScriptRules are the statements of global_defs that concern the rights of all kinds of script.
type ScriptRules struct {
	// HasSecurity is enable_script_security, and KeepsGroups is set_supplementary_groups.
	HasSecurity, KeepsGroups bool
}

// ReadScriptRules reads the rules of a parsed file.
func ReadScriptRules(root *Statement) (r ScriptRules) {
	for _, globals := range root.ChildrenNamed("global_defs") {
		r.HasSecurity = r.HasSecurity || globals.LastChild("enable_script_security") != nil
		if n := globals.LastChild("set_supplementary_groups"); n != nil {
			r.KeepsGroups = !n.IsOff()
		}
	}
	return r
}

// ScriptRights say whether and how keepalived ran a script.
type ScriptRights struct {
	// User is "user" or "user:group", or "" for root.
	User string
	// Refusal says why keepalived left the script out, and Remedy what would make it run. Both are ""
	// for a script that ran.
	Refusal, Remedy string
	// IsNamedUserUnknown is true if the refusal is for a user or group that the file names.
	IsNamedUserUnknown bool
	// Task is what the operator must do because the script gains rights, or "".
	Task string
}

// Decide follows get_default_script_user, check_script_secure and set_privileges in keepalived's
// lib/notify.c. namedUser is the script's own user, or else that of script_user, or "".
func (r ScriptRules) Decide(h Host, program, namedUser string) ScriptRights {
	s := ScriptRights{User: namedUser}
	if s.User == "" && (r.HasSecurity || h.RequireUser != nil && h.RequireUser(DefaultScriptUser) == nil) {
		s.User = DefaultScriptUser
	}
	if h.RequireUser == nil {
		return s
	}
	user := s.User
	if IsRoot(user) {
		user = ""
	}
	if err := h.RequireUser(user); err != nil {
		s.Refusal = err.Error()
		s.IsNamedUserUnknown = namedUser != ""
		s.Remedy = "set script_user, which enable_script_security asks for,"
		if s.IsNamedUserUnknown {
			s.Remedy = "add that user"
		}
		return s
	}
	hasRootsRights := user == "" || slices.Contains(strings.Split(user, ":"), "root")
	switch access := h.InspectScript(program, user); {
	case r.HasSecurity && hasRootsRights && access.IsOpenToOthers:
		s.Refusal = "users other than root can change " + program + ", which enable_script_security forbids"
		s.Remedy = "correct that"
	case access.IsClosedToUser:
		s.Refusal = "the user " + user + " cannot execute " + program
		s.Remedy = "correct the rights of the file and its folders"
	case access.HasFurtherGroups && !r.KeepsGroups:
		s.Task = "this script now has all groups of the user " + user + ", while keepalived gave it only one; see that those are harmless, or name another user"
	}
	return s
}

// IsRoot reports whether the user of a script is root with its own group.
func IsRoot(user string) bool { return user == "" || user == "root" || user == "root:root" }
