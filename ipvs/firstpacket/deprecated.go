package firstpacket

// Waiting is the former name of MaxHeld.
//
// Deprecated: Use MaxHeld.
const Waiting = MaxHeld
