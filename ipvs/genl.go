package ipvs

// Numbers of the generic netlink family "IPVS" (include/uapi/linux/ip_vs.h).
const (
	familyName    = "IPVS"
	familyVersion = 1

	cmdGetService = 4
	cmdGetDest    = 8
	cmdNewDaemon  = 9
	cmdDelDaemon  = 10
	cmdGetDaemon  = 11
	cmdSetConfig  = 12
	cmdGetConfig  = 13
	cmdGetInfo    = 15

	attrService       = 1
	attrDest          = 2
	attrDaemon        = 3
	attrTimeoutTCP    = 4
	attrTimeoutTCPFin = 5
	attrTimeoutUDP    = 6

	svcAttrFamily    = 1
	svcAttrProtocol  = 2
	svcAttrAddr      = 3
	svcAttrPort      = 4 // big-endian
	svcAttrFWMark    = 5
	svcAttrScheduler = 6
	svcAttrFlags     = 7 // struct ip_vs_flags: flags, mask
	svcAttrTimeout   = 8
	svcAttrNetmask   = 9
	svcAttrPEName    = 11

	destAttrAddr            = 1
	destAttrPort            = 2 // big-endian
	destAttrForwardMethod   = 3
	destAttrWeight          = 4
	destAttrUpperThreshold  = 5
	destAttrLowerThreshold  = 6
	destAttrActiveConns     = 7
	destAttrInactiveConns   = 8
	destAttrPersistentConns = 9
	destAttrFamily          = 11
	destAttrTunnelType      = 13
	destAttrTunnelPort      = 14 // big-endian
	destAttrTunnelFlags     = 15
	daemonAttrState         = 1
	daemonAttrInterface     = 2
	daemonAttrSyncID        = 3
	daemonAttrMaxLen        = 4 // host byte order
	daemonAttrGroup         = 5
	daemonAttrGroup6        = 6
	daemonAttrPort          = 7 // host byte order
	daemonAttrTTL           = 8
	infoAttrVersion         = 1
	infoAttrTableSize       = 2
)
