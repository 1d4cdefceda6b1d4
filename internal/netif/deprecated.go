package netif

// Place is the name under which released signatures of exported packages have Location.
//
// Deprecated: Use Location.
type Place = Location
