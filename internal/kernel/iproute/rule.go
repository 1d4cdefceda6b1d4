package iproute

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"strings"

	"golang.org/x/sys/unix"
)

// A Rule is a routing rule, as in "from 10.9.0.100 table 2".
type Rule struct {
	IsIPv6 bool
	// From and To are zero if they match all addresses.
	From, To                  netip.Prefix
	InputDevice, OutputDevice string
	// Mark and MarkMask are 0 unless the rule matches a firewall mark.
	Mark, MarkMask uint32
	IsInverted     bool
	// Priority is 0 if the kernel chooses it.
	Priority uint32
	// Action is one of the kernel's FR_ACT constants. Table is set for FR_ACT_TO_TBL.
	Action uint8
	Table  uint32

	text string
}

// String returns the text that the rule was parsed from.
func (rule Rule) String() string { return rule.text }

// ParseRule parses the arguments of 'ip rule add'. The word inet6 stands for the option -6.
func ParseRule(text string) (rule Rule, err error) {
	r := newWordReader(text)
	rule.text = strings.Join(r.words, " ")
	readTable := func() { rule.Action, rule.Table = unix.FR_ACT_TO_TBL, r.readTable() }
	readPriority := func() { rule.Priority = r.readNumber(math.MaxInt32) }
	readInputDevice := func() { rule.InputDevice = r.readName() }
	err = r.readKeywords(map[string]func(){
		"inet":        func() {},
		"inet6":       func() { rule.IsIPv6 = true },
		"not":         func() { rule.IsInverted = true },
		"from":        func() { rule.From = r.readNetwork() },
		"to":          func() { rule.To = r.readNetwork() },
		"iif":         readInputDevice,
		"dev":         readInputDevice,
		"oif":         func() { rule.OutputDevice = r.readName() },
		"fwmark":      func() { rule.Mark, rule.MarkMask = r.readMark() },
		"priority":    readPriority,
		"preference":  readPriority,
		"pref":        readPriority,
		"order":       readPriority,
		"table":       readTable,
		"lookup":      readTable,
		"blackhole":   func() { rule.Action = unix.FR_ACT_BLACKHOLE },
		"unreachable": func() { rule.Action = unix.FR_ACT_UNREACHABLE },
		"prohibit":    func() { rule.Action = unix.FR_ACT_PROHIBIT },
	}, nil)
	if err == nil && rule.Action == unix.FR_ACT_UNSPEC {
		return rule, errors.New("it has no effect; add a table, as in \"table 2\"")
	}
	addrs := []netip.Addr{rule.From.Addr(), rule.To.Addr()}
	if rule.IsIPv6 {
		addrs = append(addrs, netip.IPv6Unspecified())
	}
	rule.IsIPv6 = r.findFamily(addrs...)
	return rule, r.err
}

func (r *wordReader) readMark() (mark, mask uint32) {
	markText, maskText, hasMask := strings.Cut(r.readValue(), "/")
	mark, mask = r.parseNumber(markText, math.MaxUint32), math.MaxUint32
	if hasMask {
		mask = r.parseNumber(maskText, math.MaxUint32)
	}
	return mark, mask
}

// WithDefaultPriority returns the rule with the given priority, unless it has one.
func (rule Rule) WithDefaultPriority(priority uint32) Rule {
	if rule.Priority == 0 {
		rule.Priority, rule.text = priority, fmt.Sprint(rule.text, " priority ", priority)
	}
	return rule
}
