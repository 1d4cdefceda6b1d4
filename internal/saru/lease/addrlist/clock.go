package addrlist

import "time"

// clockTolerance is how far two clocks may differ and still count as agreeing.
const clockTolerance = time.Second

// AsOf returns l with the time that lies as long before now as l has been in force, even if the
// clock was set meanwhile. For that l.Since and now must have monotonic parts. The result has none,
// so that it compares here as it does on the other directors.
func (l List) AsOf(now time.Time) List {
	l.Since = now.Round(0).Add(-now.Sub(l.Since))
	return l
}

// ConvertToLocalClock corrects d's times if its clock differs from this director's, by which it
// answered between askedAt and answeredAt. The times of a clock that agrees stay as they are: the
// two directors then compare the same times, however long their answers take.
func (d *Director) ConvertToLocalClock(askedAt, answeredAt time.Time) {
	if d.Now.After(askedAt.Add(-clockTolerance)) && d.Now.Before(answeredAt.Add(clockTolerance)) {
		return
	}
	offset := answeredAt.Sub(d.Now)
	d.Now, d.Since = d.Now.Add(offset), d.Since.Add(offset)
	for id, l := range d.ListByOtherShare {
		l.Since = l.Since.Add(offset)
		d.ListByOtherShare[id] = l
	}
}
