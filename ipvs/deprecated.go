package ipvs

// Unread is the former name of MaxUnreadRecords.
//
// Deprecated: Use MaxUnreadRecords.
const Unread = MaxUnreadRecords
