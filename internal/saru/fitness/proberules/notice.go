package proberules

import "strings"

// An OwnerNotice is what a director in mode single tells the others besides its reports. The
// zero value stands for a director that tells nothing, as versions up to 0.2.0 do.
type OwnerNotice struct {
	State            OwnerState
	IsListening      bool
	IsStartingServer bool
	// ListensWithoutPrograms means that the server listened while no program had started it.
	ListensWithoutPrograms bool
	// ProgramsStartServer means that some director's server began to listen as it got the share.
	ProgramsStartServer bool
	// HadUnnamedServer is ServerGuess.HasServedClients. It is sent in all modes.
	HadUnnamedServer bool
	// AnsweredPaths has bit i set if a probe was ever answered on path i.
	AnsweredPaths uint8
}

// A notice is encoded as a set of capital letters and digits, as in "FL02".
//
//	D, F, U  the state: server down, failed, unproven
//	L        a server listens
//	S        a server is being started
//	W        a server listens without the programs
//	P        the programs start the server
//	H        a server that share.probe_ports does not name has had clients
//	A        reserved: release 0.4.0 sends it after a failure on some paths only
//	0 to 7   a path that was answered
//
// Other characters are ignored, so a notice can share a field with small letters.
const (
	stateLetters = " DFU"
	pathDigits   = "01234567"
)

// Text encodes the notice.
func (n OwnerNotice) Text() string {
	var b []byte
	add := func(on bool, c byte) {
		if on {
			b = append(b, c)
		}
	}
	add(n.State != OwnerFit, stateLetters[n.State])
	add(n.IsListening, 'L')
	add(n.IsStartingServer, 'S')
	add(n.ListensWithoutPrograms, 'W')
	add(n.ProgramsStartServer, 'P')
	add(n.HadUnnamedServer, 'H')
	for i := range pathDigits {
		add(n.AnsweredPaths>>i&1 != 0, pathDigits[i])
	}
	return string(b)
}

// ParseOwnerNotice decodes the result of OwnerNotice.Text.
func ParseOwnerNotice(text string) (n OwnerNotice) {
	for _, c := range text {
		if i := strings.IndexRune(stateLetters, c); i > 0 {
			n.State = OwnerState(i)
		}
		if i := strings.IndexRune(pathDigits, c); i >= 0 {
			n.AnsweredPaths |= 1 << i
		}
		switch c {
		case 'L':
			n.IsListening = true
		case 'S':
			n.IsStartingServer = true
		case 'W':
			n.ListensWithoutPrograms = true
		case 'P':
			n.ProgramsStartServer = true
		case 'H':
			n.HadUnnamedServer = true
		}
	}
	return n
}
