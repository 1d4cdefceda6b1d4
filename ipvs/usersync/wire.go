package usersync

// Numbers of the generic netlink family (kmod/ip_vs_user_sync.h).
const (
	Family          = "IPVS_SYNC"
	Version         = 1
	eventsGroupName = "events"

	// MaxConns is the largest number of connections in one request.
	MaxConns = 256

	cmdGet    = 1
	cmdCreate = 2
	cmdDelete = 3
	cmdStats  = 4
	cmdEvents = 5

	attrConn    = 2
	attrResults = 3
	attrCPU     = 4
	attrSeq     = 5
	attrDropped = 6
	attrStats   = 7

	connAttrProtocol         = 2
	connAttrClientAddr       = 3
	connAttrClientPort       = 4
	connAttrVirtualAddr      = 5
	connAttrVirtualPort      = 6
	connAttrFlags            = 7
	connAttrDestAddr         = 8
	connAttrDestPort         = 9
	connAttrState            = 10
	connAttrFWMark           = 11
	connAttrTimeout          = 12
	connAttrRemaining        = 13
	connAttrPackets          = 14
	connAttrSeq              = 15
	connAttrPEName           = 16
	connAttrPEData           = 17
	connAttrBound            = 18
	connAttrEventKind        = 19
	connAttrTimestamp        = 20
	connAttrCookie           = 21
	connAttrDeletedByCommand = 22
	connAttrExpectedPackets  = 23

	seqPairSize = 24
	maxPEName   = 16
	maxPEData   = 255

	resultCreated = 1
	resultBound   = 2
)

// Numbers of generic netlink's controller (include/uapi/linux/genetlink.h).
const (
	ctrlFamilyID       = 0x10
	ctrlNewFamily      = 1
	ctrlDelFamily      = 2
	ctrlGetFamily      = 3
	ctrlAttrFamilyID   = 1
	ctrlAttrFamilyName = 2
)
