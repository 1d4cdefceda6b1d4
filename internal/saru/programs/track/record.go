package track

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/google/renameio/v2"

	"saru/internal/primary"
	"saru/internal/saru/fault"
)

const (
	// stateDirEnv is the variable in which systemd names the folder of StateDirectory.
	stateDirEnv     = "STATE_DIRECTORY"
	defaultStateDir = "/var/lib/saru"
	// storeRetryInterval is the pause after a failure to store the record.
	storeRetryInterval = 5 * time.Second
)

// A recordFile is the content of the file.
type recordFile struct {
	// ClusterID derives from the cluster's key. A new cluster on the same machines begins without a term.
	ClusterID string `json:"cluster"`
	primary.Record
}

// recordPath has the node's name, so that a clone of the holder's disk is no second holder.
func (f *Follower) recordPath() string {
	name := fmt.Sprintf("primary-%d-%s.json", f.Share.ID, url.PathEscape(f.Share.NodeName))
	return filepath.Join(cmp.Or(os.Getenv(stateDirEnv), defaultStateDir), name)
}

// secondPrimaryMarkPath names the empty file by which version 0.6.0 marked a second primary.
func (f *Follower) secondPrimaryMarkPath() string {
	return fmt.Sprintf("%s.second-primary-%d", f.Share.ControlSocket, f.Share.ID)
}

// clusterID changes with the seed. The directors of a share without addresses hear each other while their
// seeds differ, so the first to restart would begin anew beside the other's term. Such a share has no id.
func (f *Follower) clusterID() string {
	if f.Share.OnlyElects() {
		return ""
	}
	return hex.EncodeToString(f.Share.Keys.DeriveSeed("primary record", 8))
}

// restoreRecord gives the engine the record of an earlier process.
func (f *Follower) restoreRecord(ctx context.Context) {
	if !f.Share.FollowsPrimary() {
		return
	}
	record, err := f.readRecord()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return
	case err != nil:
		// Nothing shows that this director's data is the newest.
		f.Trackers.log.Warn("cannot read the primary's term, so this director gets the virtual IP only by 'saru move' or as a promoted replica", "err", err)
		record = primary.Record{Role: primary.Outdated}
	}
	f.Engine.RestorePrimaryRecord(ctx, record)
}

// readRecord returns fs.ErrNotExist if this director has no record.
func (f *Follower) readRecord() (primary.Record, error) {
	if _, err := os.Lstat(f.secondPrimaryMarkPath()); err == nil {
		return primary.Record{Role: primary.Outdated}, nil
	}
	text, err := os.ReadFile(f.recordPath())
	if err != nil {
		return primary.Record{}, err
	}
	var file recordFile
	if err := json.Unmarshal(text, &file); err != nil {
		return primary.Record{}, fmt.Errorf("%s: %w", f.recordPath(), err)
	}
	if file.ClusterID != f.clusterID() {
		return primary.Record{}, fs.ErrNotExist
	}
	return file.Record, nil
}

// StoreRecords keeps the engine's record on disk, until ctx ends. It is a task of its own, so that a slow
// disk holds up no tracker.
func (f *Follower) StoreRecords(ctx context.Context) error {
	if !f.Share.FollowsPrimary() {
		f.removeRecord()
	}
	var retry <-chan time.Time
	for {
		select {
		case <-f.Engine.PrimaryRecordChanges():
		case <-retry:
		case <-ctx.Done():
			return nil
		}
		current, err := f.Engine.PrimaryRecord(ctx)
		if err != nil {
			return nil // The share is stopping.
		}
		switch {
		case current.HasResult:
			err = f.writeRecord(current.Record)
			f.Engine.NotePrimaryRecordStored(ctx, current.Record, err == nil)
		case current.Record == primary.Record{}:
			// A reload has removed the tracker. Any other record without a result is the one from the disk.
			f.removeRecord()
		}
		retry = nil
		problem := fault.Fault{Source: fault.SourcePrimaryTerm}
		if err != nil {
			retry = time.After(storeRetryInterval)
			problem.Harm = fault.HarmUnproven
			problem.Impact = "after a reboot an old primary could get the virtual IP"
			problem.Message = "cannot store the primary's term: " + err.Error()
			problem.Remedy = "let saru write to " + filepath.Dir(f.recordPath()) + ", which must outlive a reboot"
		}
		f.Engine.SetFault(ctx, problem)
	}
}

// writeRecord returns when the record would survive a power cut.
func (f *Follower) writeRecord(record primary.Record) error {
	text, err := json.Marshal(recordFile{f.clusterID(), record})
	if err != nil {
		return err
	}
	dir := filepath.Dir(f.recordPath())
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := renameio.WriteFile(f.recordPath(), text, 0o600, renameio.WithTempDir(dir)); err != nil {
		return withoutPath(err)
	}
	// renameio syncs the file, but not the folder that has its new name.
	folder, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer folder.Close()
	if err := folder.Sync(); err != nil {
		return err
	}
	if err := os.Remove(f.secondPrimaryMarkPath()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// withoutPath drops the random name of a temporary file, which would make each retry a new fault.
func withoutPath(err error) error { return cmp.Or(errors.Unwrap(err), err) }

// removeRecord is for a share without the tracker. The record would be out of date if the tracker returned.
func (f *Follower) removeRecord() {
	// Most directors have no such file.
	_ = os.Remove(f.recordPath())
}
