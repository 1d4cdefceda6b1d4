package observer

// Stopped is the former name of CheckFtrace.
//
// Deprecated: Use CheckFtrace.
func Stopped() error { return CheckFtrace() }
