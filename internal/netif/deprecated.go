package netif

// Place is the former name of Location. The signatures of exported packages in earlier
// releases use it.
//
// Deprecated: Use Location.
type Place = Location
