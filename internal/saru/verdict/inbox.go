package verdict

import (
	"maps"
	"slices"
	"time"
)

// maxReportAge is how long a report is still used after it could last be confirmed as its
// director's newest. It covers a fetch that is repeated, and a short lapse of gossip.
const maxReportAge = 5 * time.Second

// An Inbox holds the other directors' reports. Each director gossips the digest of its report,
// and the report itself is fetched only when that changes. The zero Inbox is empty. It is not
// safe for concurrent use.
type Inbox struct{ entryByName map[string]inboxEntry }

type inboxEntry struct {
	// report is nil for a director of a release that makes no reports.
	report *Report
	digest string
	// confirmedAt is when report was last known to be the director's newest.
	confirmedAt time.Time
}

// NoteDigests takes the digests that the members of gossip announce now, by name. A release that
// makes no reports announces "". It returns the names of those whose reports must be fetched.
func (in *Inbox) NoteDigests(now time.Time, digestByName map[string]string) (outdated []string) {
	for name, digest := range digestByName {
		switch e := in.entryByName[name]; digest {
		case "":
			in.store(name, inboxEntry{confirmedAt: now})
		case e.digest:
			in.store(name, inboxEntry{e.report, digest, now})
		default:
			outdated = append(outdated, name)
		}
	}
	maps.DeleteFunc(in.entryByName, func(_ string, e inboxEntry) bool { return now.Sub(e.confirmedAt) > maxReportAge })
	slices.Sort(outdated)
	return outdated
}

// Add stores a report that was fetched from a director just now.
func (in *Inbox) Add(now time.Time, name string, encoded []byte) error {
	r, err := ParseReport(encoded)
	if err == nil {
		in.store(name, inboxEntry{r, digestOf(encoded), now})
	}
	return err
}

func (in *Inbox) store(name string, e inboxEntry) {
	if in.entryByName == nil {
		in.entryByName = map[string]inboxEntry{}
	}
	in.entryByName[name] = e
}

// Report returns a director's report. known is false if the report is missing or outdated. For a
// release that makes no reports it returns nil and true.
func (in *Inbox) Report(now time.Time, name string) (r *Report, known bool) {
	e, has := in.entryByName[name]
	if !has || now.Sub(e.confirmedAt) > maxReportAge {
		return nil, false
	}
	return e.report, true
}
