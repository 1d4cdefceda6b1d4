package checkd

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"saru/health"
	"saru/internal/task"
)

// maintenance drains a server while a file in maintenance_dir is named after it.
type maintenance struct {
	d       *daemon
	files   map[string]maintenanceFile
	failure string // the last one, to log it once
}

type maintenanceFile struct {
	servers []health.Selector
	retry   time.Time // if its name did not resolve
}

// firstLookWithin is how long a name server may delay the first table.
const firstLookWithin = 2 * time.Second

// begin runs before the first table is written, so that a server in maintenance never gets
// traffic. The names of the last run need no name server.
func (m *maintenance) begin(ctx context.Context) {
	m.files = map[string]maintenanceFile{}
	for name, servers := range m.d.state.get().Resolved {
		m.files[name] = maintenanceFile{servers: servers}
	}
	ctx, cancel := context.WithTimeout(ctx, firstLookWithin)
	defer cancel()
	m.look(ctx)
}

func (m *maintenance) run(ctx context.Context) error {
	return task.Every(ctx, watchEvery, func() { m.look(ctx) })
}

func (m *maintenance) look(ctx context.Context) {
	wanted, err := m.scan(ctx, m.d.reloader.current.Load().Maintenance)
	if err == nil {
		err = m.drain(wanted)
	}
	if err == nil {
		m.failure = ""
	} else if err.Error() != m.failure {
		m.failure = err.Error()
		m.d.events.warn(kindOperator, "maintenance_dir: %v", err)
	}
}

func (m *maintenance) scan(ctx context.Context, dir string) (wanted []health.Selector, _ error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	files := map[string]maintenanceFile{}
	for _, e := range entries {
		if name := e.Name(); !e.IsDir() && !strings.HasPrefix(name, ".") {
			files[name] = m.resolve(ctx, name)
			wanted = append(wanted, files[name].servers...)
		}
	}
	m.files = files
	return wanted, nil
}

func (m *maintenance) resolve(ctx context.Context, name string) maintenanceFile {
	f, known := m.files[name]
	if isFollowed(m.d.reloader.current.Load().Settings, name) {
		f = maintenanceFile{} // The drain moves with the name.
	}
	if f.servers != nil || time.Now().Before(f.retry) {
		return f
	}
	addrs, err := m.d.resolve(ctx, name)
	if err != nil && !known {
		m.d.events.warn(kindOperator, "ignoring a file in maintenance_dir: %v", err)
	}
	for _, a := range addrs {
		f.servers = append(f.servers, health.Selector{Server: a})
	}
	f.retry = time.Now().Add(resolveAgain)
	return f
}

// drain acts only when a file comes or goes, so directors whose directories differ do not fight.
func (m *maintenance) drain(wanted []health.Selector) (err error) {
	saved := m.d.state.get()
	had := saved.Maintenance
	if slices.Equal(had, wanted) && (saved.Marked || len(had) == 0) {
		return nil
	}
	for _, s := range had {
		if !saved.Marked {
			err = errors.Join(err, m.d.node.AdoptMaintenance(s.Server))
		}
		if !slices.Contains(wanted, s) {
			m.d.node.EndMaintenance(s.Server)
		}
	}
	for _, s := range wanted {
		// A file that went may have restored an exception within this one's servers.
		ended := func(h health.Selector) bool { return h.Server.Addr() == s.Server.Addr() && !slices.Contains(wanted, h) }
		if !slices.Contains(had, s) || slices.ContainsFunc(had, ended) {
			err = errors.Join(err, m.d.node.BeginMaintenance(s.Server))
		}
	}
	if err == nil {
		m.d.events.info(kindOperator, "maintenance_dir now names %d servers", len(wanted))
		resolved := map[string][]health.Selector{}
		for name, f := range m.files {
			resolved[name] = f.servers
		}
		m.d.state.update(func(s *state) {
			s.Maintenance, s.Resolved, s.Marked, s.Orders = wanted, resolved, true, m.d.node.Orders()
		})
	}
	return err
}
