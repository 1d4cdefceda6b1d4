package capacity

// Parts divides a director's processor time, in microseconds.
type Parts struct {
	// Packets is the kernel's work for the clients' packets, including filter and BPF programs.
	Packets float64 `json:"packets"`
	// Traffic is the kernel's work for receiving all other frames. Sending is part of the
	// sender's time.
	Traffic float64 `json:"traffic"`
	Saru    float64 `json:"saru"`
	Syncd   float64 `json:"syncd"`
	// Threads are the sync threads of IPVS.
	Threads float64 `json:"sync_threads"`
	// Workers is an equal share of the kernel's other threads, which clean nftables' sets, for
	// example.
	Workers float64 `json:"workers"`
	// Expiry is what the entries' end takes, in the kernel's timers and in syncd.
	Expiry float64 `json:"expiry"`
}

func (p Parts) sum() float64 {
	return p.Packets + p.Traffic + p.Saru + p.Syncd + p.Threads + p.Workers + p.Expiry
}

// plus returns p + factor × q.
func (p Parts) plus(factor float64, q Parts) Parts {
	return Parts{
		p.Packets + factor*q.Packets, p.Traffic + factor*q.Traffic, p.Saru + factor*q.Saru,
		p.Syncd + factor*q.Syncd, p.Threads + factor*q.Threads, p.Workers + factor*q.Workers, p.Expiry + factor*q.Expiry,
	}
}

// A usage tells what became of the processor's time, in microseconds.
type usage struct {
	elapsed, idle float64
	// harness is the time of switch, clients and real servers.
	harness   float64
	directors []Parts
}

// plus returns u + factor × v.
func (u usage) plus(factor float64, v usage) usage {
	sum := usage{elapsed: u.elapsed + factor*v.elapsed, idle: u.idle + factor*v.idle, harness: u.harness + factor*v.harness}
	for i, p := range u.directors {
		sum.directors = append(sum.directors, p.plus(factor, v.directors[i]))
	}
	return sum
}

func (u usage) since(start usage) usage { return u.plus(-1, start) }

// shortenTo removes idle operation from u, until only elapsed microseconds are left.
func (u usage) shortenTo(elapsed float64, idle usage) usage {
	return u.plus((elapsed-u.elapsed)/idle.elapsed, idle)
}

func (u usage) busyFraction() float64 { return 1 - u.idle/u.elapsed }

// unattributed is mostly the time of interrupts of the idle processor.
func (u usage) unattributed() float64 {
	rest := u.elapsed - u.idle - u.harness
	for _, p := range u.directors {
		rest -= p.sum()
	}
	return rest
}

// A steadyState is what was observed while a load had its full rate.
type steadyState struct {
	usage
	// connections is the number of packets in that time, divided by those of one connection.
	connections float64
}

// A recording is what was observed of one load.
type recording struct {
	connections int
	// span is the time within which the connections began, in microseconds.
	span float64
	// active lasts from the first packet until the last has been mirrored. expiry follows, and
	// lasts until the entries are gone.
	active, expiry usage
	// steady is a part of active.
	steady steadyState
	// idle is from a time without clients.
	idle usage
}

// steadyCosts returns each director's time for a connection under a lasting load. The parts that
// recur each second or come late are those of the whole load.
func (r recording) steadyCosts() []Parts {
	costs := r.wholeCosts()
	for i, whole := range costs {
		p := Parts{}.plus(1/r.steady.connections, r.steady.directors[i])
		p.Saru, p.Workers, p.Expiry = whole.Saru, whole.Workers, whole.Expiry
		costs[i] = p
	}
	return costs
}

// wholeCosts returns each director's time for a connection of the whole load, which begins on a
// quiet cluster. The directors' idle cost counts for the span only.
func (r recording) wholeCosts() []Parts {
	active, expiry := r.active.shortenTo(r.span, r.idle), r.expiry.shortenTo(0, r.idle)
	// The kernel's timers run in any task or in none, so all directors share what is left.
	shared := (expiry.unattributed() + expiry.harness) / float64(len(active.directors))
	costs := make([]Parts, len(active.directors))
	for i, p := range active.directors {
		// saru and the workers have tasks that recur each second. Only both phases together
		// last whole seconds, so these parts are taken from both.
		late := expiry.directors[i]
		p.Saru, p.Workers = p.Saru+late.Saru, p.Workers+late.Workers
		p.Expiry = max(0, late.Traffic+late.Syncd+late.Threads+shared)
		costs[i] = Parts{}.plus(1/float64(r.connections), p)
	}
	return costs
}

// syncdTime returns the time of all syncds together for a connection, including its expiry.
func (r recording) syncdTime() float64 {
	var sum float64
	for i, late := range r.expiry.shortenTo(0, r.idle).directors {
		sum += r.steady.directors[i].Syncd/r.steady.connections + max(0, late.Syncd)/float64(r.connections)
	}
	return sum
}

const (
	// The search for saturation aims at targetBusy, and accepts minBusy to maxBusy. Above
	// maxBusy, work could pile up unseen.
	targetBusy = 0.91
	minBusy    = 0.80
	maxBusy    = 0.98
)

// adjustRate returns the rate to try after one that kept the processor busy for the given
// fraction. idleBusy is that fraction without clients.
func adjustRate(rate int, busy, idleBusy float64) int {
	factor := 0.75
	if busy <= maxBusy {
		factor = min(8, (targetBusy-idleBusy)/max(busy-idleBusy, 0.01))
	}
	return max(10, min(maxRate, int(float64(rate)*factor)))
}
