package checkd

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"sync"

	"saru/health"
	"saru/internal/checkd/cluster"
	"saru/internal/eventlog"
)

// state is what one run leaves for the next. Its slices are replaced, never modified.
type state struct {
	Services    []health.ServiceID `json:"services"` // ours; listed before they enter the kernel
	Orders      []cluster.Order    `json:"orders"`
	Maintenance []health.Selector  `json:"maintenance"` // drained by a file

	Resolved map[string][]health.Selector `json:"resolved"` // Maintenance, by the name of the file
	Marked   bool                         `json:"marked"`   // The drains of Maintenance have marks, which version 0.2.0 did not write.

	Words cluster.AgentFlags  `json:"words,omitempty"` // These are the agents' words that keep servers out.
	Names map[string][]string `json:"names,omitempty"` // Names has the last endpoints of each name with resolve=.
}

// A stateFile lies beside the control socket, so a reboot removes it together with the
// kernel's table. Its loss is harmless to traffic: old services stay in the kernel, and
// drains return from the peers. Its errors therefore never stop the daemon.
type stateFile struct {
	path   string
	events *events

	mu    sync.Mutex
	state state
}

func openState(path string, e *events) *stateFile {
	f := &stateFile{path: path, events: e}
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &f.state)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.state = state{}
		e.warn(eventlog.Settings, "ignoring the state file %s: %v", path, err)
	}
	return f
}

func (f *stateFile) get() state {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state
}

func (f *stateFile) update(change func(*state)) {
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
		f.events.warn(eventlog.Settings, "cannot save drains and the list of services for the next run: %v", err)
	}
}
