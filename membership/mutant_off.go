//go:build !mutants

package membership

// injectedBugs is empty in a normal build.
type injectedBugs struct{}

// hasBug is constant in a normal build, so the compiler drops the code of every mutant.
func (*Core) hasBug(mutant) bool { return false }
