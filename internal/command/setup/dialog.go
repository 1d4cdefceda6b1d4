package setup

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"saru/internal/base/printable"
)

// A question is named after the flag that would answer it.
type question string

const (
	askFrom      question = "from"
	askAddress   question = "address"
	askServers   question = "servers"
	askPeers     question = "peers"
	askGateway   question = "gateway"
	askMode      question = "mode"
	askInterface question = "interface"
)

// interfaceQuestion asks for the interface of one virtual address.
func interfaceQuestion(v virtualAddr) question { return askInterface + question(" "+v.String()) }

// A Dialog asks the operator on the terminal for the settings that the flags leave open. With
// a nil Dialog nothing is asked, and every answer is empty.
//
// It remembers the answers. After a wrong one the files are made again from the start, and only
// that question is repeated.
type Dialog struct {
	In  *bufio.Reader
	Out io.Writer

	answers map[question]string
	// doubtedAnswers become the suggestions of their questions, as each of them may be right.
	doubtedAnswers map[question]string
	// inputEnded is true if the input ended at a question.
	inputEnded bool
}

func (d *Dialog) cannotAsk() bool { return d == nil || d.inputEnded }

// hasAsked reports whether the operator has answered a question.
func (d *Dialog) hasAsked(q question) bool {
	if d == nil {
		return false
	}
	_, has := d.answers[q]
	return has
}

// ask returns a line of input, or the suggestion for an empty line.
func (d *Dialog) ask(q question, text, suggestion string) string {
	if d.cannotAsk() {
		return ""
	}
	if answer, isKnown := d.answers[q]; isKnown {
		return answer
	}
	suggestion = cmp.Or(d.doubtedAnswers[q], suggestion)
	if suggestion != "" {
		text += " [" + suggestion + "]"
	}
	fmt.Fprintf(d.Out, "%s: ", text)
	line, err := d.In.ReadString('\n')
	if err != nil {
		fmt.Fprintln(d.Out)
		d.inputEnded = true
		// The missing answer is reported as a missing flag.
		return ""
	}
	if d.answers == nil {
		d.answers = map[question]string{}
	}
	d.answers[q] = cmp.Or(strings.TrimSpace(line), suggestion)
	return d.answers[q]
}

func (d *Dialog) askList(q question, l *ListFlag, text string) {
	if len(*l) == 0 {
		// Set never fails.
		_ = l.Set(d.ask(q, text, ""))
	}
}

// An answerError is an error that another answer to one of its questions can end.
type answerError struct {
	error
	questions []question
}

func (e answerError) Unwrap() error { return e.error }

// blame marks an error, which may be nil, as the result of wrong answers.
func blame(err error, questions ...question) error {
	if err == nil {
		return nil
	}
	return answerError{err, questions}
}

// forgetWrongAnswers reports whether answers have caused err. If so it prints err, and forgets them.
func (d *Dialog) forgetWrongAnswers(err error) bool {
	wrong, isBlamed := errors.AsType[answerError](err)
	if !isBlamed || d.cannotAsk() {
		return false
	}
	forgotten := map[question]string{}
	for _, q := range wrong.questions {
		if answer, isKnown := d.answers[q]; isKnown {
			forgotten[q] = answer
			delete(d.answers, q)
		}
	}
	if len(forgotten) == 0 {
		return false
	}
	d.doubtedAnswers = nil
	if len(forgotten) > 1 {
		d.doubtedAnswers = forgotten
	}
	for _, line := range printable.WrapAtSpaces(printable.Text(err.Error()), 77) {
		fmt.Fprintln(d.Out, " ", line)
	}
	return true
}
