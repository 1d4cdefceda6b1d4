package iproute

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/sys/unix"
)

// A wordReader takes the words of one line in turn. After the first error it has no more words,
// so a parser needs to check for an error only at its end.
type wordReader struct {
	words []string
	// keyword is the word whose value is being read.
	keyword string
	err     error
}

func newWordReader(text string) *wordReader { return &wordReader{words: strings.Fields(text)} }

func (r *wordReader) failf(format string, args ...any) {
	if r.err == nil {
		r.err = fmt.Errorf(format, args...)
	}
	r.words = nil
}

// readKeywords calls the function of each keyword until the line ends. Any other word is left
// to other, which reports whether it has used the word.
func (r *wordReader) readKeywords(keywords map[string]func(), other func(word string) bool) error {
	for len(r.words) > 0 {
		r.keyword, r.words = r.words[0], r.words[1:]
		if read, known := keywords[r.keyword]; known {
			read()
		} else if other == nil || !other(r.keyword) {
			r.failf("%q is not supported; use %s", r.keyword, strings.Join(slices.Sorted(maps.Keys(keywords)), ", "))
		}
	}
	return r.err
}

func (r *wordReader) readValue() string {
	if len(r.words) == 0 {
		r.failf("%s needs a value", r.keyword)
		return ""
	}
	value := r.words[0]
	r.words = r.words[1:]
	return value
}

// skipWord removes the next word if it is one of those given.
func (r *wordReader) skipWord(words ...string) bool {
	if len(r.words) == 0 || !slices.Contains(words, r.words[0]) {
		return false
	}
	r.words = r.words[1:]
	return true
}

// readNumber reads a decimal or hexadecimal number from 0 to most.
func (r *wordReader) readNumber(most uint32) uint32 { return r.parseNumber(r.readValue(), most) }

func (r *wordReader) parseNumber(text string, most uint32) uint32 {
	n, err := strconv.ParseUint(text, 0, 32)
	if err != nil || n > uint64(most) {
		r.failf("%s %q: use a number from 0 to %d", r.keyword, text, most)
	}
	return uint32(n)
}

func (r *wordReader) readAddr() netip.Addr {
	text := r.readValue()
	p, ok := parsePrefix(text)
	if !ok || !p.IsSingleIP() {
		r.failf("%s %q: not an IP address", r.keyword, text)
	}
	return p.Addr()
}

// readNetwork reads a network or an address. It returns the zero value for all addresses.
func (r *wordReader) readNetwork() netip.Prefix {
	if r.skipWord("all", "any", "default") {
		return netip.Prefix{}
	}
	text := r.readValue()
	p, ok := parsePrefix(text)
	if !ok {
		r.failf("%s %q: not a network such as 10.9.7.0/24", r.keyword, text)
	}
	return p.Masked()
}

// readName reads the name of an interface, or a label. The kernel has one limit for both.
func (r *wordReader) readName() string {
	name := r.readValue()
	if len(name) >= unix.IFNAMSIZ || strings.ContainsFunc(name, func(c rune) bool { return c == '/' || !unicode.IsPrint(c) }) {
		r.failf("%s %q: use a name of at most %d bytes, without a slash", r.keyword, name, unix.IFNAMSIZ-1)
	}
	return name
}

var scopeByName = map[string]uint8{
	"global": unix.RT_SCOPE_UNIVERSE, "universe": unix.RT_SCOPE_UNIVERSE, "site": unix.RT_SCOPE_SITE, "link": unix.RT_SCOPE_LINK, "host": unix.RT_SCOPE_HOST,
}

func (r *wordReader) readScope() uint8 {
	text := r.readValue()
	if scope, known := scopeByName[text]; known {
		return scope
	}
	return uint8(r.parseNumber(text, unix.RT_SCOPE_HOST))
}

func (r *wordReader) readTable() uint32 {
	table, err := lookUpTable(r.readValue())
	if err != nil {
		r.failf("%w", err)
	}
	return table
}

// parsePrefix parses an address with or without a prefix length, and keeps its host bits.
func parsePrefix(text string) (netip.Prefix, bool) {
	p, err := netip.ParsePrefix(text)
	if a, aerr := netip.ParseAddr(text); aerr == nil && a.Zone() == "" {
		p, err = netip.PrefixFrom(a, a.BitLen()), nil
	}
	return p, err == nil && !p.Addr().Is4In6()
}

// findFamily reports whether the valid ones among addrs are IPv6 addresses. It fails if they are
// of both families.
func (r *wordReader) findFamily(addrs ...netip.Addr) (isIPv6 bool) {
	isIPv6 = slices.ContainsFunc(addrs, netip.Addr.Is6)
	if isIPv6 && slices.ContainsFunc(addrs, netip.Addr.Is4) {
		r.failf("IPv4 and IPv6 are mixed; use one family")
	}
	return isIPv6
}
