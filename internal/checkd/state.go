package checkd

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"sync"

	"saru/health"
	"saru/internal/base/input"
	"saru/internal/checkd/cluster"
	"saru/internal/daemon/eventlog"
)

// A savedState is the content of the state file, which lets a restarted checkd continue. Its
// slices are replaced, never modified.
type savedState struct {
	// OwnedServices lists the services that belong to this daemon. They are listed before they
	// enter the kernel.
	OwnedServices []health.ServiceID `json:"services"`
	Orders        []cluster.Order    `json:"orders"`
	// MaintenanceServers lists the servers that files in maintenance_dir drain.
	MaintenanceServers []health.Selector `json:"maintenance"`

	// MaintenanceByFile has the entries of MaintenanceServers by the name of their file.
	MaintenanceByFile map[string][]health.Selector `json:"resolved"`
	// HasFileMarkers is true if the cluster's orders record that the drains of
	// MaintenanceServers come from files. Version 0.2.0 did not record that.
	HasFileMarkers bool `json:"marked"`

	// AgentFlags has the down and drain flags that agents on the real servers have set.
	AgentFlags cluster.AgentFlags `json:"words,omitempty"`
	// Choices has the primary of each service with primary = true, and the servers that are barred.
	Choices []cluster.SavedChoice `json:"primaries,omitempty"`
	// EndpointsByDNSName has the last endpoints of each name with resolve=.
	EndpointsByDNSName map[string][]string `json:"names,omitempty"`
	// IncompleteDigest is the digest of the configuration in use if its file may be incomplete,
	// and otherwise 0.
	IncompleteDigest uint64 `json:"incomplete,omitempty"`
}

// A stateFile lies beside the control socket, so a reboot removes it together with the
// kernel's table. Its loss is harmless to traffic: old services stay in the kernel, and
// drains return from the peers. Its errors therefore never stop the daemon.
type stateFile struct {
	path   string
	events *eventLogger

	mu    sync.Mutex
	state savedState
}

func openStateFile(path string, e *eventLogger) *stateFile {
	f := &stateFile{path: path, events: e}
	text, err := input.ReadFile(path, input.MaxFileSize)
	if err == nil {
		err = json.Unmarshal(text, &f.state)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.state = savedState{}
		e.warn(eventlog.KindSettings, "ignoring the state file %s: %v", path, err)
	}
	return f
}

func (f *stateFile) get() savedState {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state
}

func (f *stateFile) update(change func(*savedState)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(&f.state)
	text, err := json.Marshal(f.state)
	if err == nil {
		err = os.WriteFile(f.path+".new", text, 0o600)
	}
	if err == nil {
		err = os.Rename(f.path+".new", f.path)
	}
	if err != nil {
		f.events.warn(eventlog.KindSettings, "cannot save drains and the list of services for the next run: %v", err)
	}
}
