//go:build mutants

package membership

// injectedBugs is the set of mutants that a test has switched on.
type injectedBugs mutant

// hasBug reports whether a test has switched m on.
func (c *Core) hasBug(m mutant) bool { return mutant(c.cfg.bugs)&m != 0 }
