package chaos

import (
	"bytes"
	"context"
	"encoding/hex"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"

	"saru/internal/daemon/control"
	"saru/internal/interdaemon/ownership"
	"saru/test/lib/cluster"
	"saru/test/lib/lab"
)

const metricsURL = "http://127.0.0.1:9646/metrics"

// A poller asks one process of saru for the watcher's samples. It keeps its connections, because a
// new one in the director's namespace takes a new thread.
type poller struct {
	director *director
	saru     *lab.Process
	metrics  *http.Client
	control  *control.Client
}

func newPoller(d *director, saru *lab.Process) *poller {
	dial := func(ctx context.Context, _, addr string) (conn net.Conn, err error) {
		err = d.Do(func() (err error) {
			dialer := net.Dialer{Timeout: queryTimeout, KeepAlive: -1}
			conn, err = dialer.DialContext(ctx, "tcp4", addr)
			return err
		})
		return conn, err
	}
	return &poller{
		director: d, saru: saru, control: control.NewPollingClient(cluster.Socket(saru)),
		metrics: &http.Client{Timeout: queryTimeout, Transport: &http.Transport{DialContext: dial, DisableCompression: true}},
	}
}

// close closes the connections, or lets a request in progress do so at its end. p may be nil.
func (p *poller) close() {
	if p != nil {
		p.metrics.CloseIdleConnections()
		p.control.Close()
	}
}

// readHealth reads the metrics saru_health and saru_problem, which costs much less than a command.
// It runs the command if they are not there.
// It also returns saru_epoch from the same page, or 0.
func (p *poller) readHealth(ctx context.Context) (level int, problems string, epoch uint64) {
	page, err := p.readMetrics()
	epoch = parseEpoch(page)
	if _, rest, _ := bytes.Cut(page, []byte("\nsaru_health ")); err == nil && len(rest) > 0 {
		for line := range bytes.Lines(page) {
			if labels, is := bytes.CutPrefix(line, []byte("saru_problem{")); is {
				labels, _, _ = bytes.Cut(labels, []byte("}"))
				problems += "{" + string(labels) + "}"
			}
		}
		// Only the command says whose clients fail, which the judge needs to know.
		if rest[0] != '2' || !strings.Contains(problems, `kind="addresses"`) {
			return int(rest[0] - '0'), problems, epoch
		}
	}
	level, problems = p.director.runHealth(ctx)
	return level, problems, epoch
}

// parseEpoch returns the value of saru_epoch on a page of metrics, or 0.
func parseEpoch(page []byte) uint64 {
	_, rest, _ := bytes.Cut(page, []byte("\nsaru_epoch "))
	text, _, _ := bytes.Cut(rest, []byte("\n"))
	epoch, _ := strconv.ParseFloat(string(text), 64)
	return uint64(epoch)
}

func (p *poller) readMetrics() ([]byte, error) {
	response, err := p.metrics.Get(metricsURL)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	return io.ReadAll(response.Body)
}

// readBuckets returns the buckets that the director serves. One that does not answer serves none.
func (p *poller) readBuckets(ctx context.Context) (set bucketSet) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	var report ownership.Report
	if p.control.Get(ctx, "/ownership", &report) == nil {
		bitmap, _ := hex.DecodeString(report.ServedBucketsHex)
		copy(set[:], bitmap)
	}
	return set
}

// updatePoller returns a poller for the saru that runs now, or nil. Only the watcher calls it.
func (d *director) updatePoller() *poller {
	saru := d.Process("saru")
	p := d.poller.Load()
	if p != nil && p.saru == saru {
		return p
	}
	p.close()
	p = nil
	if saru != nil {
		p = newPoller(d, saru)
	}
	d.poller.Store(p)
	return p
}
