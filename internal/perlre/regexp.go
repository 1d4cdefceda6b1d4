package perlre

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/dlclark/regexp2/v2"
)

// These limits bound the backtracking engine, whose matches may take exponential time.
const (
	longText = 64 << 10 // bytes

	shortTimeout, longTimeout = 250 * time.Millisecond, 2 * time.Second

	// A repeated group such as ((?!error).)* takes some stack slots for each character.
	// Checks read at most a MiB.
	slotsPerByte          = 8
	shortStack, longStack = 2 * slotsPerByte * longText, slotsPerByte << 20
)

// longMatches lets two long texts be matched at a time, since a stack may take 64 MiB. A pattern
// takes only one of the places, so one that backtracks without end does not hold up the others.
var longMatches = make(chan struct{}, 2)

// longWait bounds the wait for a place. It outlasts one match.
const longWait = longTimeout + time.Second

// ErrBusy says that a text was not looked at, because other long texts took too much time.
var ErrBusy = errors.New("too many long texts wait for a pattern that backtracks; simplify the pattern, or check a shorter page")

// A Regexp is a compiled pattern. It is safe for concurrent use.
type Regexp struct {
	linear *regexp.Regexp
	// short and long backtrack, with the limits for a short and a long text. They are set if linear is nil.
	short *regexp2.Regexp
	long  func() *regexp2.Regexp
	// longTurn is full while this pattern has a place in longMatches, or waits for one.
	longTurn chan struct{}

	// encode rewrites a text that is not ASCII for the engines. It is nil if there is no need.
	encode func(dst, text []byte) []byte

	// decoding is the same pattern for UTF-8. It is nil if that would make no difference.
	decoding func() (*Regexp, error)
	// gains and negated are the results of gainsByDecoding.
	gains, negated bool

	// untranslated says why the engines got the source itself.
	untranslated error
	hasDollar    bool
}

// Compile compiles a pattern. The empty one matches everything.
func Compile(source string) (*Regexp, error) { return compile(source, false) }

func compile(source string, unicode bool) (*Regexp, error) {
	re := new(Regexp)
	t, err := parse(source, unicode)
	if err == nil {
		err = re.compile(t.translate(false), t.translate(true))
	}
	switch {
	case err != nil:
		// Version 0.2.0 accepted whatever one of the engines did, and its files must load.
		if re.compile(source, source) != nil {
			return nil, err
		}
		re.untranslated, re.hasDollar = err, strings.Contains(source, "$")
	case t.unicode:
		re.encode = appendLatin1
	case re.linear == nil || !ignoresEncoding(t.branches):
		re.encode = appendHighBytes
		if re.gains, re.negated = gainsByDecoding(t.branches); re.gains || re.negated {
			re.decoding = sync.OnceValues(func() (*Regexp, error) { return compile(source, true) })
		}
	}
	return re, nil
}

func (re *Regexp) compile(linear, backtracking string) (err error) {
	if re.linear, err = regexp.Compile(linear); err == nil {
		return nil
	}
	re.short, err = compileBacktracking(backtracking, shortStack, shortTimeout)
	re.longTurn = make(chan struct{}, 1)
	re.long = sync.OnceValue(func() *regexp2.Regexp {
		long, _ := compileBacktracking(backtracking, longStack, longTimeout) // short has the same source
		return long
	})
	return err
}

func compileBacktracking(source string, stack int, timeout time.Duration) (*regexp2.Regexp, error) {
	re, err := regexp2.Compile(source, regexp2.RE2, regexp2.OptionMaxBacktrackingStackSize(stack))
	if err != nil { // its text ends with the translation, which the user has never seen
		cause, _, _ := strings.Cut(strings.TrimPrefix(err.Error(), "error parsing regexp: "), " in `")
		return nil, errors.New(strings.Join(strings.Fields(cause), " "))
	}
	re.MatchTimeout = timeout
	return re, nil
}

// Remark says why the pattern may not mean what it means in Perl, or returns "".
func (re *Regexp) Remark() string {
	if re.untranslated == nil {
		return ""
	}
	return fmt.Sprintf("%v, so the pattern may not match as in Perl; write it another way", re.untranslated)
}

var buffers = sync.Pool{New: func() any { return new([]byte) }}

// Match reports whether the text contains a match. An error says that the match needed
// too much backtracking, or is ErrBusy.
func (re *Regexp) Match(text []byte) (bool, error) {
	isLong := len(text) > longText
	if re.encode != nil && asciiPrefix(text) < len(text) {
		buffer := buffers.Get().(*[]byte)
		defer buffers.Put(buffer)
		*buffer = re.encode((*buffer)[:0], text)
		text = *buffer
	}
	found, err := re.run(text, isLong)
	for _, end := range []string{"\n", "\r\n"} { // the engines' own $ matches only at the very end
		if line, cut := bytes.CutSuffix(text, []byte(end)); cut && re.hasDollar && !found && err == nil {
			found, err = re.run(line, isLong)
		}
	}
	return found, err
}

// MatchEitherWay is Match, but a text that does not match as bytes may still match as UTF-8,
// as it does in Perl once it is decoded. What a negative look-around forbids must be absent in
// both readings. If the rest of the pattern depends on the reading too, valid UTF-8 is only decoded.
func (re *Regexp) MatchEitherWay(text []byte) (bool, error) {
	if re.decoding == nil || asciiPrefix(text) == len(text) {
		return re.Match(text)
	}
	if !re.gains || !re.negated || !utf8.Valid(text) {
		// Decoding cannot undo a match that it can only gain, or a mismatch if it gains nothing.
		if found, err := re.Match(text); found == re.gains || err != nil {
			return found, err
		}
	}
	decoding, err := re.decoding()
	if err != nil {
		return false, err
	}
	return decoding.Match(text)
}

func (re *Regexp) run(text []byte, isLong bool) (bool, error) {
	switch {
	case re.linear != nil:
		return re.linear.Match(text), nil
	case !isLong:
		return re.short.MatchString(string(text))
	}
	limit := time.After(longWait)
	for _, places := range []chan struct{}{re.longTurn, longMatches} {
		select {
		case places <- struct{}{}:
			defer func() { <-places }()
		case <-limit:
			return false, ErrBusy
		}
	}
	return re.long().MatchString(string(text))
}

func asciiPrefix(text []byte) int {
	for i, b := range text {
		if b >= utf8.RuneSelf {
			return i
		}
	}
	return len(text)
}

// appendHighBytes appends the text with one character for each byte.
func appendHighBytes(dst, text []byte) []byte {
	for _, b := range text {
		if b < utf8.RuneSelf {
			dst = append(dst, b)
		} else {
			dst = utf8.AppendRune(dst, highBytes+rune(b))
		}
	}
	return dst
}

// appendLatin1 appends the text, in which it reads the bytes that are not UTF-8 as Latin-1.
func appendLatin1(dst, text []byte) []byte {
	for len(text) > 0 {
		c, size := utf8.DecodeRune(text)
		dst, text = utf8.AppendRune(dst, choose(size == 1, rune(text[0]), c)), text[size:]
	}
	return dst
}
