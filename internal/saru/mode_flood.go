package saru

import (
	"context"

	"saru/internal/base/task"
	"saru/internal/saru/api"
	"saru/internal/saru/settings"
)

// floodMode implements mode flood. The switches deliver every frame to all directors, so the
// mode needs no rules of its own. It only watches that the switches keep doing so.
type floodMode struct{ share *lanShare }

func (*floodMode) open() (modeHooks, error) { return modeHooks{}, nil }

func (m *floodMode) tasks() []task.Task {
	ls := m.share
	tasks := []task.Task{task.Func{Name: "flooding check", Do: ls.lanWatcher.WatchFlooding}}
	if ls.startSettings.Backend != settings.BackendNfqueue {
		tasks = append(tasks, task.Func{Name: "storm control check", Do: func(ctx context.Context) error {
			return ls.lanWatcher.WatchStormControl(ctx, ls.filter.Stats)
		}})
	}
	return tasks
}

func (*floodMode) addStatus(*api.Status) {}

func (*floodMode) close() error { return nil }
