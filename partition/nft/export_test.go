package nft

// Block holds the locks that a Reset holds while it waits for another program's transaction.
func (f *Filter) Block() (release func()) {
	f.rulesMu.Lock()
	f.writeMu.Lock()
	f.readMu.Lock()
	return func() {
		f.readMu.Unlock()
		f.writeMu.Unlock()
		f.rulesMu.Unlock()
	}
}

// AtEachStep runs work, and calls step before each transaction of an edit and between two
// batches of a fingerprint check. It returns the number of steps.
func AtEachStep(work func(), step func(n int)) (steps int) {
	defer func(was func()) { yieldCPU = was }(yieldCPU)
	yieldCPU = func() {
		steps++
		step(steps)
	}
	work()
	return steps
}
