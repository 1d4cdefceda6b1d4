package nft

// Block holds the locks that a Reset holds while it waits for another program's transaction.
func (f *Filter) Block() (release func()) {
	f.rules.Lock()
	f.write.Lock()
	f.read.Lock()
	return func() {
		f.read.Unlock()
		f.write.Unlock()
		f.rules.Unlock()
	}
}

// AtEachStep runs work, and calls step before each transaction of its edits and between
// two batches of its fingerprints. It returns the number of steps.
func AtEachStep(work func(), step func(n int)) (steps int) {
	defer func(was func()) { giveWay = was }(giveWay)
	giveWay = func() {
		steps++
		step(steps)
	}
	work()
	return steps
}
