package floatingip

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"saru/internal/kernel/iproute"
	"saru/internal/kernel/sysctl"
)

// stateFileOf returns the state file of the saru process with the given control.socket.
func stateFileOf(controlSocket string) sysctl.UndoFile {
	return sysctl.UndoFile(strings.TrimSuffix(controlSocket, ".sock") + ".owner.json")
}

// storedState is the content of the state file: what saru has added, in the words of ip(8).
type storedState struct {
	Addresses []string `json:"addresses"`
	Routes    []string `json:"routes"`
	Rules     []string `json:"rules"`
}

func storeEntries(file sysctl.UndoFile, entries []iproute.Entry) error {
	if len(entries) == 0 {
		return file.Remove()
	}
	var s storedState
	for _, e := range entries {
		switch e.(type) {
		case iproute.Address:
			s.Addresses = append(s.Addresses, e.String())
		case iproute.Route:
			s.Routes = append(s.Routes, e.String())
		case iproute.Rule:
			s.Rules = append(s.Rules, e.String())
		}
	}
	b, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return file.Store(b)
}

// loadEntries returns the entries of a state file that it can parse, even beside an error.
func loadEntries(file sysctl.UndoFile) ([]iproute.Entry, error) {
	s, _, err := sysctl.LoadUndoFile(file, func(b []byte) (s storedState, err error) { return s, json.Unmarshal(b, &s) })
	addresses, aerr := parseEntries(s.Addresses, iproute.ParseAddress)
	routes, rerr := parseEntries(s.Routes, iproute.ParseRoute)
	rules, uerr := parseEntries(s.Rules, iproute.ParseRule)
	if err = errors.Join(err, aerr, rerr, uerr); err != nil {
		err = fmt.Errorf("%s: %w", file, err)
	}
	return slices.Concat(addresses, routes, rules), err
}

// parseEntries parses texts, and returns the last error.
func parseEntries[T iproute.Entry](texts []string, parse func(string) (T, error)) (entries []iproute.Entry, lastErr error) {
	for _, text := range texts {
		if e, err := parse(text); err != nil {
			lastErr = fmt.Errorf("%q: %w", text, err)
		} else {
			entries = append(entries, e)
		}
	}
	return entries, lastErr
}

// AddedAddrs returns the addresses that the saru process with the given control.socket has put
// on this machine's interfaces, whether it still runs or has crashed. It is for other processes.
func AddedAddrs(controlSocket string) map[netip.Addr]bool {
	// After an error fewer addresses are known to be saru's.
	entries, _ := loadEntries(stateFileOf(controlSocket))
	marked, _ := iproute.ListAddedAddresses()
	for _, a := range marked {
		entries = append(entries, a)
	}
	return addrsOf(entries)
}

func addrsOf(entries []iproute.Entry) map[netip.Addr]bool {
	addrs := map[netip.Addr]bool{}
	for _, e := range entries {
		if a, is := e.(iproute.Address); is {
			addrs[a.Prefix.Addr()] = true
		}
	}
	return addrs
}
