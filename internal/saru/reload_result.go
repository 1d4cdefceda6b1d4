package saru

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"saru/internal/base/task"
	"saru/internal/daemon/control"
	"saru/internal/saru/settings"
)

// This file collects what a reload has done, for POST /reload and for the status.

const (
	// maxShareReloadTime bounds the wait for a share's answer. A share gives none while it restarts.
	maxShareReloadTime = 15 * time.Second
	// maxAddressChangeWait is how long the answer waits for new addresses to come into force.
	maxAddressChangeWait = 5 * time.Second
)

// ownAddressKey stands among the keys that need a restart if cluster.bind = "auto" selects another entry.
const ownAddressKey = "this director's address in cluster.join"

// keyFileKey stands among the keys that need a restart while the key file's keys are not in force.
const keyFileKey = "cluster.key_file"

// keysChangedText stands among the changes of all shares.
const keysChangedText = "the keys have changed"

// A reloadCall is a request of POST /reload.
type reloadCall struct {
	// guardsKeys is true for 'saru reload'; see control.Client.Reload.
	guardsKeys bool
	// done has room for the answer.
	done chan<- reloadAnswer
}

// A reloadAnswer is the result of a reload, for one share or for all. err is the reason of a refusal.
type reloadAnswer struct {
	control.ReloadResult
	// A share leaves Changes empty. collectReloadAnswers words it from appliedChanges and hasNewKeys.
	appliedChanges []settings.KeyChange
	hasNewKeys     bool
	shareID        int
	err            error
}

// serveReload answers POST /reload, for the whole process.
func (p *process) serveReload(w http.ResponseWriter, r *http.Request) {
	done := make(chan reloadAnswer, 1)
	select {
	case p.reloadCalls <- reloadCall{control.AsksToGuardKeys(r), done}:
		all := <-done
		control.WriteReloadResult(w, all.ReloadResult, all.err)
	case <-r.Context().Done():
		// The socket is closing. A client that gets no answer asks again.
		panic(http.ErrAbortHandler)
	}
}

// collectReloadAnswers waits for the answers of all shares, and joins them in the shares' order.
func (p *process) collectReloadAnswers(ctx context.Context, answers <-chan reloadAnswer) (all reloadAnswer) {
	ctx, cancel := context.WithTimeout(ctx, maxShareReloadTime)
	defer cancel()
	answerByShare := map[int]reloadAnswer{}
	for len(answerByShare) < len(p.shares) && ctx.Err() == nil {
		select {
		case a := <-answers:
			answerByShare[a.shareID] = a
		case <-ctx.Done():
		}
	}
	var applied control.ReloadResult
	for _, sh := range p.shares {
		a, hasAnswered := answerByShare[sh.id]
		for _, c := range a.appliedChanges {
			text := describeSettingChange(c)
			a.Changes = append(a.Changes, p.nameShareOfKey(sh.id, c.Key, text))
			applied.Add(control.ReloadResult{Changes: []string{p.nameShare(sh.id, text)}})
		}
		if a.hasNewKeys {
			a.Changes = append(a.Changes, keysChangedText)
			applied.Add(control.ReloadResult{Changes: []string{keysChangedText}})
		}
		if !hasAnswered {
			a.Pending = []string{fmt.Sprintf("share %d is busy, and reads the file afterwards", sh.id)}
		}
		all.Add(a.ReloadResult)
		all.err = cmp.Or(all.err, a.err)
	}
	// Each share refuses on its own, and the keys change before any is asked.
	if all.err != nil && len(applied.Changes) > 0 {
		all.err = fmt.Errorf("%w; IN FORCE NEVERTHELESS: %s", all.err, strings.Join(applied.Changes, "; "))
	}
	return all
}

// nameShare puts the share's id before the text if the process has several shares.
func (p *process) nameShare(id int, text string) string {
	if len(p.shares) > 1 {
		return fmt.Sprintf("share %d: %s", id, text)
	}
	return text
}

// nameShareOfKey is nameShare for a text about a key. Keys outside [share] belong to all shares.
func (p *process) nameShareOfKey(id int, key, text string) string {
	if strings.HasPrefix(key, "share.") {
		return p.nameShare(id, text)
	}
	return text
}

// answer passes a share's result to the operator, if one waits.
func (req reloadRequest) answer(shareID int, result reloadAnswer, err error) {
	if req.answers != nil {
		result.shareID, result.err = shareID, err
		result.hasNewKeys = req.hasNewKeys
		req.answers <- result
	}
}

// listRestartKeys returns what the accepted configuration has, and the running share lacks until
// a restart. It compares with the share's start, so it includes the changes of earlier reloads.
func (rs *runningShare) listRestartKeys() (keys []string) {
	cfg := rs.live.LoadConfig()
	start, next := rs.live.Start, cfg.Share(rs.share.id)
	for _, c := range settings.ChangedKeys(&start.File, &next.File) {
		if rs.needsRestart(c.Key, next) {
			keys = append(keys, c.Key)
		}
	}
	if rs.process.hasUnappliedKeys.Load() {
		keys = append(keys, keyFileKey)
	}
	isAuto := start.File.Cluster.BindAddr == settings.BindAuto && next.File.Cluster.BindAddr == settings.BindAuto
	if isAuto && !slices.Equal(start.JoinAddrs, next.JoinAddrs) && start.BindAddr.Addr() != next.BindAddr.Addr() {
		keys = append(keys, ownAddressKey)
	}
	for _, id := range rs.process.addedShareIDs(cfg) {
		keys = append(keys, fmt.Sprintf("the new share %d", id))
	}
	return keys
}

// awaitAddressChange waits until the addresses of next are in force, or adds to result why not.
func (rs *runningShare) awaitAddressChange(ctx context.Context, next *settings.Share, result *reloadAnswer) {
	key := rs.process.nameShare(rs.share.id, "share.addresses")
	reason := "the directors are changing the division; 'saru status' shows the addresses in force"
	for start := time.Now(); time.Since(start) < maxAddressChangeWait; {
		if a := rs.addresses.lastAttempt.Load(); a != nil && a.wanted == next {
			switch {
			case !a.fault.IsActive() && a.retryAfter == 0:
				return
			case a.retryAfter == 0:
				result.RestartKeys = append(result.RestartKeys, key+" ("+a.fault.Message+")")
				result.appliedChanges = slices.DeleteFunc(result.appliedChanges, isAddressChange)
				return
			case a.fault.IsActive():
				reason = a.fault.Text()
			}
			if a.retryAfter >= addressRetryInterval {
				break
			}
		}
		if !task.Pause(ctx, 10*time.Millisecond) {
			break
		}
	}
	result.appliedChanges = slices.DeleteFunc(result.appliedChanges, isAddressChange)
	result.Pending = append(result.Pending, key+": "+reason)
}

func isAddressChange(c settings.KeyChange) bool {
	return c.Key == "share.addresses" || c.Key == "share.next_hops" || c.Key == "share.routes" || c.Key == "share.rules"
}
