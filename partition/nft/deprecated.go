package nft

// RoutesLast is how long a Forwarder counts its process as alive after each Set.
//
// Deprecated: Use RoutesTTL.
const RoutesLast = RoutesTTL

// Policies returns the Obstacles that are chain policies.
//
// Deprecated: Use PolicyObstacles.
func Policies(own string, nat bool) (all []Obstacle, err error) { return PolicyObstacles(own, nat) }
