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
	maxShortTextBytes = 64 << 10 // bytes

	shortTextMatchTimeout, longTextMatchTimeout = 250 * time.Millisecond, 2 * time.Second

	// A repeated group such as ((?!error).)* takes some stack entries for each character.
	// Checks read at most a MiB.
	backtrackStackEntriesPerByte            = 8
	shortTextStackLimit, longTextStackLimit = 2 * backtrackStackEntriesPerByte * maxShortTextBytes, backtrackStackEntriesPerByte << 20
)

// longMatchSlots is a semaphore that lets the backtracking engine match only two long texts at
// a time, since its stack may take 64 MiB. A pattern takes only one of the slots, so a pattern
// that backtracks without end does not hold up the others.
var longMatchSlots = make(chan struct{}, 2)

// longMatchWaitTimeout bounds the wait for a place in longMatchSlots. It is longer than one
// match may take.
const longMatchWaitTimeout = longTextMatchTimeout + time.Second

// ErrBusy means that a text was not searched, because other long texts took too much time.
var ErrBusy = errors.New("too many long texts wait for a pattern that backtracks; simplify the pattern, or check a shorter page")

// A Regexp is a compiled pattern. It is safe for concurrent use.
type Regexp struct {
	// linearEngine is the pattern compiled by Go's regexp, or nil if that package cannot
	// express it.
	linearEngine *regexp.Regexp
	// shortTextBacktracker and longTextBacktracker are the pattern compiled by regexp2, with
	// the time and stack limits for a short and a long text. They are set if linearEngine is
	// nil.
	shortTextBacktracker *regexp2.Regexp
	longTextBacktracker  func() *regexp2.Regexp
	// longMatchLock lets only one match of this pattern hold or wait for a place in
	// longMatchSlots.
	longMatchLock chan struct{}

	// encodeNonASCII rewrites a text that is not ASCII for the engines. It is nil if there is no need.
	encodeNonASCII func(dst, text []byte) []byte

	// utf8Variant returns the same pattern compiled for UTF-8 text. It is nil if that would
	// make no difference.
	utf8Variant func() (*Regexp, error)
	// utf8MayAddMatches is true if a text may match as UTF-8 although it does not match as
	// bytes. utf8MayRemoveMatches is true if the opposite may happen.
	utf8MayAddMatches, utf8MayRemoveMatches bool

	// translateErr is why the pattern could not be translated. The engines then got the source
	// unchanged.
	translateErr error
	// isUntranslatedWithDollar is true if the untranslated source contains $. Match then also
	// tries the text without its final line end, as Perl's $ would.
	isUntranslatedWithDollar bool
}

// Compile compiles a pattern. The empty one matches everything.
func Compile(source string) (*Regexp, error) { return compile(source, false) }

func compile(source string, unicode bool) (*Regexp, error) {
	re := new(Regexp)
	t, err := parse(source, unicode)
	if err == nil {
		err = re.compileEngines(t.translate(false), t.translate(true))
	}
	switch {
	case err != nil:
		// Version 0.2.0 accepted whatever one of the engines did, and its files must load.
		if re.compileEngines(source, source) != nil {
			return nil, err
		}
		re.translateErr, re.isUntranslatedWithDollar = err, strings.Contains(source, "$")
	case t.isUnicode:
		re.encodeNonASCII = appendUTF8WithLatin1Fallback
	case re.linearEngine == nil || !matchesSameAsBytesAndUTF8(t.alternatives):
		re.encodeNonASCII = appendBytesAsRunes
		re.utf8MayAddMatches, re.utf8MayRemoveMatches = utf8EffectOnMatches(t.alternatives)
		if re.utf8MayAddMatches || re.utf8MayRemoveMatches {
			re.utf8Variant = sync.OnceValues(func() (*Regexp, error) { return compile(source, true) })
		}
	}
	return re, nil
}

func (re *Regexp) compileEngines(linear, backtracking string) (err error) {
	if re.linearEngine, err = regexp.Compile(linear); err == nil {
		return nil
	}
	re.shortTextBacktracker, err = compileBacktracking(backtracking, shortTextStackLimit, shortTextMatchTimeout)
	re.longMatchLock = make(chan struct{}, 1)
	re.longTextBacktracker = sync.OnceValue(func() *regexp2.Regexp {
		// An error would have shown for shortTextBacktracker, which has the same source.
		long, _ := compileBacktracking(backtracking, longTextStackLimit, longTextMatchTimeout)
		return long
	})
	return err
}

func compileBacktracking(source string, stack int, timeout time.Duration) (*regexp2.Regexp, error) {
	re, err := regexp2.Compile(source, regexp2.RE2, regexp2.OptionMaxBacktrackingStackSize(stack))
	// The error's text ends with the translation, which the user has never seen.
	if err != nil {
		cause, _, _ := strings.Cut(strings.TrimPrefix(err.Error(), "error parsing regexp: "), " in `")
		return nil, errors.New(strings.Join(strings.Fields(cause), " "))
	}
	re.MatchTimeout = timeout
	return re, nil
}

// Remark returns a warning for the operator if the pattern may not match as it does in Perl.
// Otherwise it returns "".
func (re *Regexp) Remark() string {
	if re.translateErr == nil {
		return ""
	}
	return fmt.Sprintf("%v, so the pattern may not match as in Perl; write it another way", re.translateErr)
}

var bufferPool = sync.Pool{New: func() any { return new([]byte) }}

// Match reports whether the text contains a match. An error says that the match needed
// too much backtracking, or is ErrBusy.
func (re *Regexp) Match(text []byte) (bool, error) {
	isLong := len(text) > maxShortTextBytes
	if re.encodeNonASCII != nil && asciiPrefixLen(text) < len(text) {
		buffer := bufferPool.Get().(*[]byte)
		defer bufferPool.Put(buffer)
		*buffer = re.encodeNonASCII((*buffer)[:0], text)
		text = *buffer
	}
	found, err := re.runEngine(text, isLong)
	// The engines' own $ matches only at the very end.
	for _, end := range []string{"\n", "\r\n"} {
		if line, cut := bytes.CutSuffix(text, []byte(end)); cut && re.isUntranslatedWithDollar && !found && err == nil {
			found, err = re.runEngine(line, isLong)
		}
	}
	return found, err
}

// MatchBytesOrUTF8 is like Match, but a text that does not match as bytes may still match as
// UTF-8, as it does in Perl once it is decoded. What a negative look-around forbids must be
// absent both as bytes and as UTF-8. If the encoding also matters to the rest of such a
// pattern, valid UTF-8 is matched only as UTF-8.
func (re *Regexp) MatchBytesOrUTF8(text []byte) (bool, error) {
	if re.utf8Variant == nil || asciiPrefixLen(text) == len(text) {
		return re.Match(text)
	}
	if !re.utf8MayAddMatches || !re.utf8MayRemoveMatches || !utf8.Valid(text) {
		// If decoding can only add matches, a match as bytes is final. If it can add none, a
		// mismatch is final.
		if found, err := re.Match(text); found == re.utf8MayAddMatches || err != nil {
			return found, err
		}
	}
	decoding, err := re.utf8Variant()
	if err != nil {
		return false, err
	}
	return decoding.Match(text)
}

func (re *Regexp) runEngine(text []byte, isLong bool) (bool, error) {
	switch {
	case re.linearEngine != nil:
		return re.linearEngine.Match(text), nil
	case !isLong:
		return re.shortTextBacktracker.MatchString(string(text))
	}
	limit := time.After(longMatchWaitTimeout)
	for _, slots := range []chan struct{}{re.longMatchLock, longMatchSlots} {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		case <-limit:
			return false, ErrBusy
		}
	}
	return re.longTextBacktracker().MatchString(string(text))
}

func asciiPrefixLen(text []byte) int {
	for i, b := range text {
		if b >= utf8.RuneSelf {
			return i
		}
	}
	return len(text)
}

// appendBytesAsRunes appends the text with one character for each byte. A byte from 0x80 on
// becomes a private-use character: see highByteOffset.
func appendBytesAsRunes(dst, text []byte) []byte {
	for _, b := range text {
		if b < utf8.RuneSelf {
			dst = append(dst, b)
		} else {
			dst = utf8.AppendRune(dst, highByteOffset+rune(b))
		}
	}
	return dst
}

// appendUTF8WithLatin1Fallback appends the text, in which it reads the bytes that are not UTF-8 as Latin-1.
func appendUTF8WithLatin1Fallback(dst, text []byte) []byte {
	for len(text) > 0 {
		c, size := utf8.DecodeRune(text)
		dst, text = utf8.AppendRune(dst, ifElse(size == 1, rune(text[0]), c)), text[size:]
	}
	return dst
}
