package console

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"saru/internal/base/task"
	"saru/internal/saru/api"
)

const (
	// sampleInterval and samplesKept give five minutes of history.
	sampleInterval = 3 * time.Second
	samplesKept    = 100
	// maxSampleGap is the longest time over which a rate is computed. An average over a longer
	// time would draw a calm line through an outage.
	maxSampleGap = 3 * sampleInterval
	// maxSeries bounds the memory, even if directors keep coming under new names.
	maxSeries = 2048
)

// A seriesID names a counter: the packets of one share on a director, or with the share 0 the
// director's new connections.
type seriesID struct {
	director string
	shareID  int
}

// A reading is a counter's value at one time.
type reading struct {
	at    time.Time
	count uint64
	// heartbeat falls when saru restarts, and timesReplaced rises when the filter is replaced.
	// Both may reset the counter, which can pass its old value before the next reading.
	heartbeat, timesReplaced uint64
}

// A series holds a counter's rates, oldest first.
type series struct {
	last  reading
	rates []rate
}

// A rate is a counter's growth per second between two readings.
type rate struct {
	from, to  time.Time
	perSecond float64
}

// A trafficHistory keeps the last minutes of all directors' rates. Its zero value is ready, and
// safe for concurrent use.
type trafficHistory struct {
	mu         sync.Mutex
	seriesByID map[seriesID]*series
}

// sampleTraffic reads all directors' counters until ctx ends. It runs without a browser too, so
// that a page has history when it is opened.
func (c *Console) sampleTraffic(ctx context.Context) {
	for pause := time.Duration(0); task.Pause(ctx, pause); pause = task.UntilNextPeriod(sampleInterval) {
		// A director that does not answer must not delay the next reading of the others.
		askCtx, cancel := context.WithTimeout(ctx, sampleInterval*2/3)
		cluster, err := c.Saru.ClusterStatus(askCtx)
		cancel()
		if err == nil {
			c.traffic.record(cluster, time.Now())
		}
	}
}

// record adds a reading of each counter, and forgets the series that have ended.
func (h *trafficHistory) record(cluster *api.ClusterStatus, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.seriesByID, func(_ seriesID, s *series) bool { return now.Sub(s.last.at) > samplesKept*sampleInterval })
	for _, d := range cluster.Directors {
		st := d.Status
		if st == nil || st.Role == "witness" {
			continue
		}
		if st.IPVSConnections != nil {
			h.addReading(seriesID{d.Name, 0}, reading{d.ReceivedAt, *st.IPVSConnections, st.Engine.LastHeartbeatNumber, 0})
		}
		for _, s := range st.Shares {
			if s.Filter.ReadError == "" && s.State != api.StateWaiting && s.State != api.StateUnknown {
				h.addReading(seriesID{d.Name, s.Share.ID}, reading{d.ReceivedAt, s.Filter.AcceptedPackets, st.Engine.LastHeartbeatNumber, s.Filter.TimesReplaced})
			}
		}
	}
}

func (h *trafficHistory) addReading(id seriesID, r reading) {
	s := h.seriesByID[id]
	if s == nil {
		if h.seriesByID == nil {
			h.seriesByID = map[seriesID]*series{}
		}
		if len(h.seriesByID) < maxSeries {
			h.seriesByID[id] = &series{last: r}
		}
		return
	}
	last, elapsed := s.last, r.at.Sub(s.last.at)
	s.last = r
	wasReset := r.count < last.count || r.heartbeat < last.heartbeat || r.timesReplaced != last.timesReplaced
	if wasReset || elapsed <= 0 || elapsed > maxSampleGap {
		return
	}
	s.rates = append(s.rates, rate{last.at, r.at, float64(r.count-last.count) / elapsed.Seconds()})
	s.rates = slices.Delete(s.rates, 0, max(0, len(s.rates)-samplesKept))
}

// A trafficView is the history as the page draws it.
type trafficView struct {
	// SpanSeconds is the length of the history.
	SpanSeconds float64      `json:"span_s"`
	Series      []seriesView `json:"series"`
}

type seriesView struct {
	Director string `json:"director"`
	// ShareID is 0 for new connections, and otherwise the share whose packets are counted.
	ShareID int `json:"share"`
	// Current is the latest rate per second. It is nil if that is not known now.
	Current *float64 `json:"current"`
	// Lines has a line for each stretch without a gap. A point is its age in seconds, and a rate.
	Lines [][][2]float64 `json:"lines"`
}

func (h *trafficHistory) view(now time.Time) trafficView {
	h.mu.Lock()
	defer h.mu.Unlock()
	const span = samplesKept * sampleInterval
	round := func(x float64) float64 { return math.Round(10*x) / 10 }
	view := trafficView{SpanSeconds: span.Seconds(), Series: []seriesView{}}
	for id, s := range h.seriesByID {
		v := seriesView{Director: id.director, ShareID: id.shareID, Lines: [][][2]float64{}}
		var lineEnd time.Time
		for _, r := range s.rates {
			if now.Sub(r.from) > span {
				continue
			}
			if !r.from.Equal(lineEnd) {
				v.Lines = append(v.Lines, [][2]float64{{round(now.Sub(r.from).Seconds()), round(r.perSecond)}})
			}
			line := &v.Lines[len(v.Lines)-1]
			*line, lineEnd = append(*line, [2]float64{round(now.Sub(r.to).Seconds()), round(r.perSecond)}), r.to
		}
		if lineEnd.Equal(s.last.at) && now.Sub(lineEnd) <= 2*sampleInterval {
			v.Current = new(round(s.rates[len(s.rates)-1].perSecond))
		}
		view.Series = append(view.Series, v)
	}
	return view
}
