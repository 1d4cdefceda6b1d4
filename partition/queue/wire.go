package queue

import (
	"encoding/binary"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
)

// These constants describe the messages of nfnetlink_queue (linux/netfilter/nfnetlink.h and
// nfnetlink_queue.h). Each field below has its offset before it and its size in bytes after
// it. The netlink header is in host order, and the rest is in network order:
//
//	 0 length 4    4 type 2: subsystem 3, message    6 flags 2
//	 8 sequence 4 12 port 4
//	16 family 1   17 version 1, 0                   18 queue 2
//	20 attributes: length 2, type 2 (host order), value, padded to 4
const (
	// nfgenmsgLen is the size of the header that follows the netlink header.
	nfgenmsgLen = 4

	queueSubsystem = unix.NFNL_SUBSYS_QUEUE << 8
	msgPacket      = queueSubsystem
	msgVerdict     = queueSubsystem | 1
	msgConfig      = queueSubsystem | 2
	// msgVerdictBatch applies to all packets up to an ID.
	msgVerdictBatch = queueSubsystem | 3

	// These are the attributes of a packet and of a verdict. The comments give their fields'
	// sizes in bytes.
	attrPacketHeader   = 1  // packet ID 4, ethertype 2, hook 1
	attrVerdict        = 2  // verdict 4, packet ID 4
	attrPayload        = 10 // the packet, from its IP header on
	attrOriginalLength = 13 // length 4; present only if the payload was cut

	// These are the attributes of a configuration request, and their values.
	attrCommand     = 1 // command 1, padding 1, family 2
	attrCopyParams  = 2 // copy length 4, mode 1
	attrQueueMaxLen = 3 // packets 4
	attrFlagsMask   = 4 // flags 4
	attrFlags       = 5 // flags 4
	commandBind     = 1
	copyModePacket  = 2
	flagFailOpen    = 1
	// flagGSO keeps the kernel from segmenting GSO packets.
	flagGSO = 4

	verdictDrop   = 0
	verdictAccept = 1
)

// A queuedPacket is a packet that waits for a verdict.
type queuedPacket struct {
	id uint32
	// copiedBytes is the copied part of the packet, from the IP header on.
	copiedBytes []byte
	// totalLen is the length of the whole packet.
	totalLen int
}

// A netlinkMessage is a queued packet, or the kernel's answer to a request.
type netlinkMessage struct {
	queuedPacket
	// isAck is set if the message answers a request. The remaining fields are then valid.
	isAck bool
	// sequence is the request's sequence number.
	sequence uint32
	// acksVerdict is set if the request was a verdict on one packet.
	acksVerdict bool
	// err is the request's result.
	err error
}

var errInvalidMessage = errors.New("queue: not a message of nfnetlink_queue")

// parseMessage reads the first message of b and returns the rest of b. It does not
// allocate for packets.
func parseMessage(b []byte) (m netlinkMessage, rest []byte, err error) {
	h, body, rest, ok := nl.CutMessage(b)
	if !ok || len(body) < nfgenmsgLen {
		return m, nil, errInvalidMessage
	}
	switch h.Type {
	case msgPacket:
		m.queuedPacket, err = parseQueuedPacket(body[nfgenmsgLen:])
		return m, rest, err
	case unix.NLMSG_ERROR:
		m.isAck, m.sequence = true, h.Seq
		if errno := -int32(binary.NativeEndian.Uint32(body)); errno != 0 {
			m.err = unix.Errno(errno)
		}
		// struct nlmsgerr repeats the header of our message after the errno. Its type is at 8.
		m.acksVerdict = len(body) >= 10 && binary.NativeEndian.Uint16(body[8:]) == msgVerdict
		return m, rest, nil
	}
	return m, nil, errInvalidMessage
}

func parseQueuedPacket(b []byte) (q queuedPacket, err error) {
	hasID := false
	for len(b) >= unix.NLA_HDRLEN {
		typ, v, rest, ok := nl.CutAttr(b)
		if !ok {
			return q, errInvalidMessage
		}
		switch typ {
		case attrPacketHeader:
			if len(v) < 7 {
				return q, errInvalidMessage
			}
			q.id, hasID = binary.BigEndian.Uint32(v), true
		case attrPayload:
			q.copiedBytes = v
		case attrOriginalLength:
			if len(v) < 4 {
				return q, errInvalidMessage
			}
			q.totalLen = int(binary.BigEndian.Uint32(v))
		}
		b = rest
	}
	if !hasID {
		return q, errInvalidMessage
	}
	q.totalLen = max(q.totalLen, len(q.copiedBytes))
	return q, nil
}

// beginRequest appends the headers of a request. The caller appends the attributes, and
// then passes start to nl.EndMessage.
func beginRequest(b []byte, msg, flags uint16, sequence uint32, queue uint16) (_ []byte, start int) {
	b, start = nl.BeginMessage(b, nl.Header{Type: msg, Flags: unix.NLM_F_REQUEST | flags, Seq: sequence})
	return append(b, unix.AF_UNSPEC, 0, byte(queue>>8), byte(queue)), start
}

// appendVerdict appends a verdict for the packet id. With msgVerdictBatch it applies to all
// packets up to id.
func appendVerdict(b []byte, msg, queue uint16, verdict, id uint32) []byte {
	b, start := beginRequest(b, msg, 0, 0, queue)
	return nl.EndMessage(nl.AppendBigEndian32(b, attrVerdict, verdict, id), start)
}

// appendBindRequest appends the request that binds a queue. The kernel drops packets until a
// copy mode is set.
func appendBindRequest(b []byte, sequence uint32, queue uint16, maxLen uint32) []byte {
	b, start := beginRequest(b, msgConfig, unix.NLM_F_ACK, sequence, queue)
	b = nl.AppendAttr(b, attrCommand, commandBind, 0, 0, 0)
	b = nl.AppendBigEndian32(b, attrQueueMaxLen, maxLen)
	b = nl.AppendBigEndian32(b, attrFlagsMask, flagFailOpen|flagGSO)
	return nl.EndMessage(nl.AppendBigEndian32(b, attrFlags, flagGSO), start)
}

// appendListenRequest appends the request that sets the copy mode, and so starts delivery.
func appendListenRequest(b []byte, sequence uint32, queue uint16, copyRange uint32) []byte {
	b, start := beginRequest(b, msgConfig, unix.NLM_F_ACK, sequence, queue)
	return nl.EndMessage(nl.AppendAttr(b, attrCopyParams, append(binary.BigEndian.AppendUint32(nil, copyRange), copyModePacket)...), start)
}

// bindError explains why a queue could not be bound. The kernel returns EPERM both for
// a queue in use and without CAP_NET_ADMIN (nfqnl_recv_config in
// net/netfilter/nfnetlink_queue.c).
func bindError(queue uint16, err error) error {
	if errors.Is(err, unix.EBUSY) || errors.Is(err, unix.EPERM) {
		return fmt.Errorf("queue: number %d is taken by another program of this network namespace, "+
			"whose port is in /proc/net/netfilter/nfnetlink_queue: %w", queue, err)
	}
	return fmt.Errorf("queue: take number %d: %w", queue, err)
}
