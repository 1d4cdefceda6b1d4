package capacity

import (
	"cmp"
	"slices"
)

const microsPerSecond = 1e6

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
	// Kernel is the kernel's deferred work, such as the expiry of entries.
	Kernel float64 `json:"kernel"`
}

func (p Parts) sum() float64 { return p.Packets + p.Traffic + p.Saru + p.Syncd + p.Threads + p.Kernel }

// plus returns p + factor × q.
func (p Parts) plus(factor float64, q Parts) Parts {
	return Parts{
		p.Packets + factor*q.Packets, p.Traffic + factor*q.Traffic, p.Saru + factor*q.Saru,
		p.Syncd + factor*q.Syncd, p.Threads + factor*q.Threads, p.Kernel + factor*q.Kernel,
	}
}

// medianCost returns the cost with the median sum.
func medianCost(all []Parts) Parts {
	return slices.SortedFunc(slices.Values(all), func(a, b Parts) int { return cmp.Compare(a.sum(), b.sum()) })[len(all)/2]
}

// A usage tells what became of the processor's time, in microseconds.
type usage struct {
	elapsed, asleep float64
	// others is the time of this process, and of the daemons and sync threads of the directors that
	// are not measured.
	others float64
	// director is the measured one. Its part Kernel has the worker threads of the whole guest.
	director Parts
}

// plus returns u + factor × v.
func (u usage) plus(factor float64, v usage) usage {
	return usage{u.elapsed + factor*v.elapsed, u.asleep + factor*v.asleep, u.others + factor*v.others, u.director.plus(factor, v.director)}
}

func (u usage) since(start usage) usage { return u.plus(-1, start) }

// beyond returns what u has more than an equally long time without clients.
func (u usage) beyond(idle usage) usage { return u.plus(-u.elapsed/idle.elapsed, idle) }

func (u usage) busyTime() float64     { return u.elapsed - u.asleep }
func (u usage) busyFraction() float64 { return u.busyTime() / u.elapsed }

// interrupts is the time of no task: that of interrupts and timers that woke the processor.
func (u usage) interrupts() float64 { return u.busyTime() - u.others - u.director.sum() }

// sumWithoutBusiest adds up times without clients, apart from the one in which syncd worked most.
// A garbage collection takes as long as syncd's other work of seconds, and must not be taken for
// the rule.
func sumWithoutBusiest(all []usage) (sum usage) {
	slices.SortFunc(all, func(a, b usage) int { return cmp.Compare(b.director.Syncd, a.director.Syncd) })
	for _, u := range all[1:] {
		sum = sum.plus(1, u)
	}
	return sum
}

// perIdleSecond returns the measured director's time in a second, from a usage without clients.
// All directors keep the kernel's workers equally busy then.
func (u usage) perIdleSecond(directors int) Parts {
	p := u.director
	p.Kernel /= float64(directors)
	return Parts{}.plus(microsPerSecond/u.elapsed, p)
}

// A recording is what was observed of one load. Nothing of a connection's cost lies outside it, so
// it does not matter how its ends fall between syncd's batches.
type recording struct {
	// connections is the number of the whole cluster's.
	connections int
	// active lasts from the first packet until the last has been mirrored. expiry follows, and
	// lasts until the entries are gone.
	active, expiry usage
	// idle is from a time without clients.
	idle usage
	// tables is the number of directors whose kernels get entries.
	tables int
}

// cost returns what each connection of the cluster adds to the measured director's fixed share.
func (r recording) cost() Parts {
	p := r.active.plus(1, r.expiry).beyond(r.idle).director
	p.Saru = 0
	// While packets flow, most interrupts wake this process. Afterwards they are the entries' timers.
	p.Kernel += r.expiry.beyond(r.idle).interrupts()
	p.Kernel /= float64(r.tables)
	return Parts{}.plus(1/float64(r.connections), p)
}

// fixedShare returns the fraction of the director's processor that does not depend on the rate. saru
// has no work for single connections, so all that it takes under load counts here. As a difference
// from its idle time, one garbage collection more or less would change the cost by 4 %.
func (r recording) fixedShare(directors int) float64 {
	p := r.idle.perIdleSecond(directors)
	return (p.sum()-p.Saru)/microsPerSecond + r.active.director.Saru/r.active.elapsed
}

// guestTime returns what each connection adds to the time of the whole guest, before its expiry.
func (r recording) guestTime() float64 {
	return r.active.beyond(r.idle).busyTime() / float64(r.connections)
}
