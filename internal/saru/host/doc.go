// Package host has what all shares use together on this machine, and opens the state files. The packages
// below it read and change the machine:
//
//	arp         asks the hosts on a LAN, and sends gratuitous ARP, within one budget of frames
//	daemons     asks the syncd and the checkd of this director
//	floatingip  gives the owner its addresses, routes and rules, with share.local = "owner"
//	forwarding  turns on IP forwarding for NAT, and keeps the LANs apart
//	ifcheck     finds a virtual address that belongs to another interface
//	ownports    closes the director's own ports at the virtual addresses
//	repair      restores kernel state that another program has changed
//	services    reads IPVS, and changes the share's division as the services require
//	tcpconns    lists this machine's TCP connections
package host
