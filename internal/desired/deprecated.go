package desired

// Thing is the name under which released signatures of exported packages have Object.
//
// Deprecated: Use Object.
type Thing = Object
