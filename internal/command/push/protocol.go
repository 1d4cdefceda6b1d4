package push

import (
	"encoding/json"
	"errors"
	"net/netip"
	"strings"

	"saru/internal/command/configdir"
)

// A step is one part of a push; see the package comment.
type step string

const (
	stepValidate step = "validate"
	stepWrite    step = "write"
	stepReload   step = "reload"
	stepStart    step = "start"
	stepObserve  step = "observe"
	stepRestore  step = "restore"
)

// A request asks a director for one step. Running is set for the reload, and Files, History and Pushed
// for the restore. The other fields behind Step are for validate and write.
type request struct {
	Step step `json:"step"`
	configdir.Offer
	// Keys, References and HasWrongInterface describe the source.
	Keys              configdir.KeyDigest   `json:"keys,omitzero"`
	References        []configdir.Reference `json:"references,omitempty"`
	HasWrongInterface bool                  `json:"wrong_interface,omitempty"`
	WillStart         bool                  `json:"start,omitempty"`
	// History is the source's, with this push. OverwritesNewer is --force.
	History         history `json:"history,omitempty"`
	OverwritesNewer bool    `json:"force,omitempty"`
	// KeyFile is the digest of the source's cluster.key. 0.3.0 has the key itself among the files.
	KeyFile *configdir.KeyDigest `json:"key_file,omitempty"`
	// RecordsDigests is false for a source of 0.3.0. IsFirst means that the source knows no earlier push.
	RecordsDigests bool `json:"digests,omitempty"`
	IsFirst        bool `json:"first,omitempty"`
	// Pushed is the digest of the files that a restore takes back.
	Pushed string `json:"pushed,omitempty"`
	// Running is the field of the director's reply to the validation.
	Running []string `json:"running,omitempty"`

	// isForSource keeps the source from overwriting a newer edit with what it has read.
	isForSource bool
}

// A reply is a director's answer to a request.
type reply struct {
	// Refusal says why the step failed. The other fields may be set even then.
	Refusal string `json:"refusal,omitempty"`
	// HasNewerFiles is true if the reason is a push that the source has missed, or an edit there.
	HasNewerFiles bool `json:"newer,omitempty"`
	// Addr is the director's address in the cluster, whatever name ssh has for it.
	Addr      string `json:"address,omitempty"`
	IsWitness bool   `json:"witness,omitempty"`
	// Written and Removed name files, and KeptSettings keys.
	Written      []string `json:"written,omitempty"`
	Removed      []string `json:"removed,omitempty"`
	KeptSettings []string `json:"kept,omitempty"`
	// Running names the daemons that run. Stopped names those that have a file and do not.
	Running []string `json:"running,omitempty"`
	Stopped []string `json:"stopped,omitempty"`
	// Notes are clauses for the director's line.
	Notes []string `json:"notes,omitempty"`

	// KnowsUndo is false for 0.3.0, which has neither the fields below, nor the steps observe and restore.
	KnowsUndo   bool         `json:"undo,omitempty"`
	Snapshot    *snapshot    `json:"snapshot,omitempty"`
	Observation *observation `json:"observation,omitempty"`
	// HasNewDropIn means that a write has installed saru-notify.conf, which a running saru does not get.
	HasNewDropIn bool `json:"drop_in,omitempty"`
	// Rejected has the paths under which a restore has kept the files.
	Rejected []string `json:"rejected,omitempty"`
	// StrandedClients counts the clients of the virtual addresses that the push removes. 0.4.0 counts none.
	StrandedClients map[netip.Addr]int `json:"stranded,omitempty"`
	// RemovedNextHops has the addresses that the push takes from share.next_hops.
	RemovedNextHops []netip.Addr `json:"removed_next_hops,omitempty"`

	// isLost means that the director has not answered.
	isLost bool
}

// A snapshot has a director's files before and after a push, without the key.
type snapshot struct {
	Previous configdir.Files `json:"previous"`
	Next     configdir.Files `json:"next"`
	// History is the previous one.
	History history `json:"history"`
}

// replyPrefix sets the reply apart from what a login prints.
const replyPrefix = "saru-push-reply "

func parseReply(output string) (r reply, _ error) {
	_, text, _ := strings.Cut(output, replyPrefix)
	if json.NewDecoder(strings.NewReader(text)).Decode(&r) != nil {
		return reply{}, errors.New("saru gave no answer there; see that --ssh runs a command on the director, and passes standard input and output")
	}
	return r, nil
}
