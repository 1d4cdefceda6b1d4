package older

// This is the only file that parses the sentences of saru's programs, and only those of the
// releases up to 0.3.0. The sentences below are copies of what was released, so they never change.
// Today's programs send typed fields, and a new fact gets a field instead of a line here.

import (
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"saru/internal/daemon/eventlog"
)

var (
	codeByDeparture = map[string]eventlog.Code{
		"is unreachable": eventlog.CodeUnreachable, "does not hear the master": eventlog.CodeUnreachable,
		"has left": eventlog.CodeStopped, "is leaving": eventlog.CodeStopped, "was restarted": eventlog.CodeStopped,
		"had to close its share": eventlog.CodeCannotServe, "was too slow": eventlog.CodeCannotServe,
		"is degraded": eventlog.CodeDegraded, "reaches fewer ping nodes or voters than others": eventlog.CodeDegraded,
		"drains": eventlog.CodeDrained, "has no share by the master's view": eventlog.CodeLeftOut,
	}
	codeByStateReason = map[string]eventlog.Code{"leaving": eventlog.CodeStopped, "restarted": eventlog.CodeStarted}

	weightPattern       = regexp.MustCompile(`^the weight of (.+) is (\d+)(?:, was \d+)?$`)
	commandPattern      = regexp.MustCompile(`^(\S+) was requested from "(.+)"$`)
	rejectedPeerPattern = regexp.MustCompile(`^(?:(\S+) at )?(\S+) `)
)

// CompleteEvent fills in the typed fields that an event from a director's log lacks.
func CompleteEvent(e *eventlog.Event, director string) {
	if e.Code != "" || e.Subject != "" || e.Detail != "" {
		return
	}
	switch e.Kind {
	case "state":
		e.Code = codeByStateReason[e.Reason]
		if detail, isClosing := strings.CutPrefix(e.Reason, "closing its buckets: "); isClosing {
			e.Detail = detail
		}
	case "moved":
		completeMove(e)
	case eventlog.KindSettings:
		if subject, weight := parseWeight(e.Text); subject == "this node" {
			e.Code, e.Weight = eventlog.CodeWeight, weight
		}
	case eventlog.KindStart:
		if strings.HasSuffix(e.Text, " starts") {
			e.Code = eventlog.CodeStarted
		}
	case eventlog.KindOperatorCommand:
		if m := commandPattern.FindStringSubmatch(e.Text); m != nil {
			e.Code, e.Subject = eventlog.Code(m[1]), m[2]
		}
	case eventlog.KindClientService:
		if strings.HasPrefix(e.Text, director+" ") {
			e.Code = eventlog.CodeOwnShare
		}
	case eventlog.KindForeignHost:
		e.Subject, _, _ = strings.Cut(e.Text, " ")
	case eventlog.KindProblem:
		e.About = CompleteAbout(e.About, e.Fault, e.Effect, e.NewValue)
	}
}

// CompleteAbout returns about, or else what fault.Fault.About would be for a problem with those texts.
func CompleteAbout(about []string, kind, effect, cause string) []string {
	if len(about) > 0 {
		return about
	}
	switch kind {
	case "foreign_director", "foreign_cluster", "services", "services_unanswered":
		return slices.DeleteFunc(splitWords(effect+" "+cause), func(word string) bool { return !isAddr(word) })
	case "syncd_peers":
		return splitWords(strings.TrimPrefix(cause, "syncd does not hear the syncd of "))
	case "peer_rejected":
		if m := rejectedPeerPattern.FindStringSubmatch(cause); m != nil {
			return strings.Fields(m[2] + " " + m[1])
		}
	case "address_conflict":
		words := splitWords(cause)
		if i := slices.IndexFunc(words, isMAC); i >= 0 {
			// The first word is the Subject of that release's event about the host.
			return slices.Compact([]string{words[i], words[0]})
		}
	}
	return nil
}

func splitWords(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }

func isAddr(word string) bool {
	_, addrErr := netip.ParseAddr(word)
	_, portErr := netip.ParseAddrPort(word)
	return addrErr == nil || portErr == nil
}

func isMAC(word string) bool {
	// An IPv6 address may look like a MAC of 8 bytes.
	mac, err := net.ParseMAC(word)
	return err == nil && len(mac) == 6
}

// FindWhoServes returns the rest of a verdict's summary, which begins with the worst problem's effect.
func FindWhoServes(summary, effect string) string { return strings.TrimPrefix(summary, effect+"; ") }

func completeMove(e *eventlog.Event) {
	e.Subject, e.Weight = parseWeight(e.Reason)
	switch {
	case e.Subject != "":
		e.Code = eventlog.CodeWeight
	case e.Reason == "on request":
		e.Code = eventlog.CodePinned
	case e.Reason == e.ToNode+" takes part":
		e.Code = eventlog.CodeTakesPart
	default:
		e.Code = codeByDeparture[strings.TrimPrefix(e.Reason, e.FromNode+" ")]
	}
}

func parseWeight(text string) (subject string, weight int) {
	if m := weightPattern.FindStringSubmatch(text); m != nil {
		subject = m[1]
		weight, _ = strconv.Atoi(m[2])
	}
	return subject, weight
}

// SaysLoopbackBlocked reports whether a syncd is degraded because its records do not reach IPVS.
func SaysLoopbackBlocked(degradedReason string) bool {
	return strings.Contains(degradedReason, "did not arrive over lo")
}

// FindOnlyThere returns the items that only a peer has, by the lines of its drift in syncd's status.
func FindOnlyThere(drift []string, peer string) (names []string) {
	for _, line := range drift {
		if name, isOnlyThere := strings.CutSuffix(line, ": only on "+peer); isOnlyThere {
			names = append(names, name)
		}
	}
	return names
}

// FindReloadError returns the reason of a refused reload among syncd's warnings, or "".
func FindReloadError(warnings []string) string {
	for _, warning := range warnings {
		if reason, isRefusal := strings.CutPrefix(warning, "the last reload was refused, and the old configuration stays in force: "); isRefusal {
			return reason
		}
	}
	return ""
}

// saysWaiting recognises the answer that 0.2.0 gives to unknown routes while it waits for its
// network. Later versions accept a reload then.
func saysWaiting(answer string) bool { return strings.Contains(answer, "waiting ") }

// SaysUnknownCommand reports whether a saru's standard error says that it lacks a command or a flag.
func SaysUnknownCommand(stderr string) bool {
	return strings.Contains(stderr, "unknown flag: ") || strings.Contains(stderr, "is not a command or argument of")
}
