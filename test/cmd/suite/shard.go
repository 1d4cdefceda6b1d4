package main

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// maxShards bounds the shards of a plan.
const maxShards = 1000

// A shard is one of several parts of a plan. The zero value is the whole plan.
type shard struct {
	// number counts from 1 to count.
	number, count int
}

// parseShard accepts "2/8", or an empty text for the whole plan.
func parseShard(text string) (shard, error) {
	if text == "" {
		return shard{}, nil
	}
	first, second, _ := strings.Cut(text, "/")
	number, numberErr := strconv.Atoi(strings.TrimSpace(first))
	count, countErr := strconv.Atoi(strings.TrimSpace(second))
	if errors.Join(numberErr, countErr) != nil || number < 1 || number > count || count > maxShards {
		return shard{}, fmt.Errorf("SHARD=%s: write i/n, such as 1/4, with 1 <= i <= n <= %d", text, maxShards)
	}
	return shard{number, count}, nil
}

// selectJobs returns the shard's part of a plan. Each job goes to the shard that has the least
// work so far, which makes the shards even because the longest jobs come first.
func (s shard) selectJobs(plan []job) (jobs []job) {
	if s.count == 0 {
		return plan
	}
	work := make([]time.Duration, s.count)
	for _, j := range plan {
		i := slices.Index(work, slices.Min(work))
		work[i] += j.estimateTime()
		if i+1 == s.number {
			jobs = append(jobs, j)
		}
	}
	return jobs
}
