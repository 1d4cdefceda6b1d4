package proberules

import (
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
)

// A Notice is what a director tells the others of its servers, and in mode single of its state. The
// zero value stands for a director that tells nothing, as versions up to 0.2.0 do.
type Notice struct {
	State OwnerState
	// Listeners has the results of hashService as keys. It is nil in the notices of releases up to 0.5.0.
	Listeners map[string]ListenerState
	// IsListening means that some service listens, and IsStartingServer that a program may be starting
	// one. Releases up to 0.5.0 go by these.
	IsListening, IsStartingServer bool
	// AnsweredPaths has bit i set if a probe was ever answered on path i.
	AnsweredPaths uint8
}

// A ListenerState is what a director tells of one service. The zero value tells nothing.
type ListenerState byte

// The values are those on the wire.
const (
	listenerPresent ListenerState = '+'
	listenerMissing ListenerState = '-'
	// listenerMayStart is Listener.MayStartAtTakeover.
	listenerMayStart ListenerState = '?'
)

func (n *Notice) listenerOf(service string) ListenerState {
	switch {
	case n.Listeners != nil:
		return n.Listeners[hashService(service)]
	case n.IsListening:
		return listenerPresent
	case n.State == OwnerServerDown:
		return listenerMissing
	}
	return listenerMayStart
}

// A notice is encoded as two words. The first is a set of capital letters and digits, as in "FL02".
//
//	D, F, U     the state: server down, failed, unproven
//	L           a server listens
//	S           a server is being started
//	0 to 7      a path that was answered
//	A, H, P, W  reserved: earlier releases send them
//
// Other characters are ignored, so the word can share a field with small letters.
//
// The second has the listeners, as in "=3fa9c1+0b77d2-". Each is a hash of the service, followed by its
// ListenerState.
const (
	stateLetters    = " DFU"
	pathDigits      = "01234567"
	listenersPrefix = "="
	serviceHashSize = 6
)

func hashService(service string) string {
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(service)))[:serviceHashSize]
}

// Text encodes the notice.
func (n Notice) Text() (letters, listeners string) {
	add := func(on bool, c byte) {
		if on {
			letters += string(c)
		}
	}
	add(n.State != OwnerFit, stateLetters[n.State])
	add(n.IsListening, 'L')
	add(n.IsStartingServer, 'S')
	for i := range pathDigits {
		add(n.AnsweredPaths>>i&1 != 0, pathDigits[i])
	}
	if n.Listeners != nil {
		listeners = listenersPrefix
	}
	for _, hash := range slices.Sorted(maps.Keys(n.Listeners)) {
		listeners += hash + string([]byte{byte(n.Listeners[hash])})
	}
	return letters, listeners
}

// ParseNotice decodes the results of Notice.Text.
func ParseNotice(letters, listeners string) (n Notice) {
	for _, c := range letters {
		if i := strings.IndexRune(stateLetters, c); i > 0 {
			n.State = OwnerState(i)
		}
		if i := strings.IndexRune(pathDigits, c); i >= 0 {
			n.AnsweredPaths |= 1 << i
		}
	}
	n.IsListening = strings.Contains(letters, "L")
	n.IsStartingServer = strings.Contains(letters, "S")
	if rest, ok := strings.CutPrefix(listeners, listenersPrefix); ok {
		n.Listeners = map[string]ListenerState{}
		for ; len(rest) > serviceHashSize; rest = rest[serviceHashSize+1:] {
			n.Listeners[rest[:serviceHashSize]] = ListenerState(rest[serviceHashSize])
		}
	}
	return n
}
