package legacy

// MaxHeard is the former name of MaxRecordRate.
//
// Deprecated: Use MaxRecordRate.
const MaxHeard = MaxRecordRate
