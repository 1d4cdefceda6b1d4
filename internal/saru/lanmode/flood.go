package lanmode

import (
	"context"

	"saru/internal/base/task"
	"saru/internal/saru/api"
	"saru/internal/saru/settings"
)

// floodMode implements mode flood. The switches deliver every frame to all directors, so the
// mode needs no rules of its own. It only watches that the switches keep doing so.
type floodMode struct{ common *Mode }

func (*floodMode) open() (deliveryHooks, error) { return deliveryHooks{}, nil }

func (m *floodMode) tasks() []task.Task {
	common := m.common
	tasks := []task.Task{task.Func{Name: "flooding check", Do: common.LANWatcher.WatchFlooding}}
	if common.Settings.Start.Backend != settings.BackendNfqueue {
		tasks = append(tasks, task.Func{Name: "storm control check", Do: func(ctx context.Context) error {
			return common.LANWatcher.WatchStormControl(ctx, common.filter.Stats)
		}})
	}
	return tasks
}

func (*floodMode) addStatus(*api.Status) {}

func (*floodMode) close() error { return nil }
