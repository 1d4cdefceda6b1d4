package cluster

import (
	"context"
	"time"

	"saru/health"
	"saru/internal/checkd/cluster/core"
	"saru/internal/task"
)

const (
	surveyTime     = 5 * time.Second // A peer that takes longer to count is reported as silent.
	surveyPollTime = 10 * time.Millisecond
)

// CountOnPeers asks all other directors how much the selected servers are in use there.
func (n *Node) CountOnPeers(ctx context.Context, selectors []health.Selector) []PeerCount {
	ctx, cancel := context.WithTimeout(ctx, surveyTime)
	defer cancel()
	survey := get(n, func(c *core.Core) *core.Survey { return c.OpenSurvey(selectors, time.Now()) })
	for {
		n.lock()
		counts, waiting := n.core.SurveyResult(survey)
		done := !waiting || ctx.Err() != nil
		if done {
			n.core.CloseSurvey(survey)
		}
		n.unlock()
		if done {
			return counts
		}
		task.Pause(ctx, surveyPollTime)
	}
}

// answerCounts has its own goroutine, because counting waits for the kernel.
func (n *Node) answerCounts(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-n.counts:
		}
		for _, request := range get(n, (*core.Core).CountRequests) {
			count := n.options.Count(ctx, request.Selector)
			if ctx.Err() != nil {
				return nil
			}
			now := n.lock()
			n.core.AnswerCount(request, count, now)
			n.unlock()
		}
	}
}
