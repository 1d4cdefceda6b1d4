package prober

import (
	"strings"

	"saru/internal/saru/fitness/proberules"
)

// directorNotes is what a director tells the others of itself, beside its reports. The notes are
// encoded as one set of letters, as in "fL0iw". Unknown letters are ignored.
type directorNotes struct {
	// causeLetters has the letter of each of the knownFailureCauses that the director has found.
	causeLetters string
	notice       proberules.OwnerNotice
	// lacksBindAddr means that the director has lost the address of cluster.bind. It has no gossip
	// then, and only the frames of frames.go can tell the others why.
	lacksBindAddr bool
	// hasIdleClients is the result of Monitor.hasIdleClients.
	hasIdleClients bool
	// areClientsServedByPath is true where clients are answered, while the probes do not show that.
	areClientsServedByPath [len(servedClientsLetters)]bool
}

// These letters must differ from those of knownFailureCauses. The notice has capitals and digits.
const (
	letterLacksBindAddr  = "b"
	letterIdleClients    = "i"
	servedClientsLetters = "wxyz"
)

func (n directorNotes) text() string {
	text := n.causeLetters + n.notice.Text()
	if n.lacksBindAddr {
		text += letterLacksBindAddr
	}
	if n.hasIdleClients {
		text += letterIdleClients
	}
	for path, letter := range servedClientsLetters {
		if n.areClientsServedByPath[path] {
			text += string(letter)
		}
	}
	return text
}

// parseNotes decodes the result of directorNotes.text.
func parseNotes(text string) directorNotes {
	n := directorNotes{
		notice:         proberules.ParseOwnerNotice(text),
		lacksBindAddr:  strings.Contains(text, letterLacksBindAddr),
		hasIdleClients: strings.Contains(text, letterIdleClients),
	}
	for _, c := range knownFailureCauses {
		if strings.Contains(text, c.wireLetter) {
			n.causeLetters += c.wireLetter
		}
	}
	for path, letter := range servedClientsLetters {
		n.areClientsServedByPath[path] = strings.ContainsRune(text, letter)
	}
	return n
}

// composeNotes returns this director's notes.
func (m *Monitor) composeNotes() directorNotes {
	n := directorNotes{causeLetters: m.causeLetters}
	if m.cfg.Settings().Mode.HasSingleOwner() {
		n.notice = m.singleModeBreaker.Notice()
	} else {
		n.notice.IsListening = m.server.Listener == proberules.Listening
		n.notice.ListensWithoutPrograms = m.server.RunsWithoutClients
	}
	n.notice.HadUnnamedServer = m.serverGuess.HasServedClients
	n.lacksBindAddr = m.cfg.LacksBindAddr != nil && m.cfg.LacksBindAddr()
	n.hasIdleClients = m.hasIdleClients()
	for i, p := range m.paths {
		n.areClientsServedByPath[i] = p.clients.AreClientsServed
	}
	return n
}
