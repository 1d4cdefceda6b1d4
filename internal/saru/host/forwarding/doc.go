// Package forwarding turns on IP forwarding for NAT and full NAT, without making the director a router
// between its LANs.
//
// What must hold:
//
//   - While forwarding is on because of saru, a table drops what NAT does not need. The table comes before
//     the sysctl and goes after it. It needs no process, so it outlasts a crash as the sysctl does.
//   - Forwarding that the operator or another program has turned on is left alone, and gets no table.
//   - The frames of a bridge, and the connections of containers and guests, are not dropped.
//
// keeper.go has the sysctls of all shares, and rules.go has the table.
package forwarding
