package desired

// Thing is the former name of Object. The signatures of exported packages in earlier releases
// use it.
//
// Deprecated: Use Object.
type Thing = Object
