package alert

import (
	"fmt"
	"strings"
	"time"

	"saru/health"
)

// summary describes an alert in one line.
func (a *alert) summary() string {
	switch {
	case a.status == health.Unknown:
		return "checkd: " + a.eventName
	case a.isDirector() && a.status == health.Down:
		return "checkd: a director cannot judge the real servers"
	case a.isDirector():
		return "checkd: a director can judge the real servers again"
	}
	what, still := "service "+a.Service.Label(), ""
	if a.isServer() {
		what = fmt.Sprintf("real server %v of %s", a.Member.Server, a.Service.Label())
	}
	if a.serviceName != "" {
		what = "[" + strings.Join(strings.Fields(a.serviceName), " ") + "] " + what
	}
	if a.countInOutage > 1 {
		still = "still "
	}
	switch a.reason {
	case health.NotPrimary:
		return what + " is a standby"
	case health.SecondPrimary:
		return fmt.Sprintf("%s is %sa second primary", what, still)
	}
	return fmt.Sprintf("%s is %s%v", what, still, a.status)
}

// formatBody is the summary and the details.
func (a *alert) formatBody(director string) string {
	text := fmt.Sprintf("%s\nsince:    %s\n", a.summary(), a.statusChangedAt.Format(time.RFC3339))
	if a.reason != "" {
		text += "state:    " + string(a.reason) + "\n"
	}
	if a.cause != "" {
		text += "check:    " + a.cause + "\n"
	}
	return text + "director: " + director + "\n"
}

// mailSubjectLine names the most important of some alerts: a whole service comes first.
func mailSubjectLine(alerts []alert) string {
	top := &alerts[0]
	if len(alerts) == 1 {
		return top.summary()
	}
	for i := range alerts {
		if a := &alerts[i]; !a.isServer() && a.status == health.Down {
			top = a
		}
	}
	return fmt.Sprintf("%s, and %d more", top.summary(), len(alerts)-1)
}
