package usersync

import (
	"golang.org/x/sys/unix"

	"saru/internal/kernel/nl"
)

// Send sends any request and returns its error, for tests of the module's
// checks.
func (c *Client) Send(flags uint16, cmd uint8, attrs []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.sock.send(c.family.id, unix.NLM_F_ACK|flags, cmd, attrs); err != nil {
		return err
	}
	return c.sock.readReplies(func([]byte) error { return nil })
}

// ChangeAttrs returns the attributes of a Create request for one change.
func ChangeAttrs(ch *Change) []byte {
	return appendNested(nil, attrConn, func(b []byte) []byte {
		return appendExpectedPackets(appendState(appendDest(appendKey(b, ch.Connection), ch.Dest), ch), ch)
	})
}

// AppendRaw appends an attribute to attrs.
func AppendRaw(attrs []byte, kind int, value ...byte) []byte {
	return nl.AppendAttr(attrs, uint16(kind), value...)
}

// AppendNested appends more inside attrs, which must be a single nested attribute.
func AppendNested(attrs, more []byte) []byte {
	attrs = append(attrs, more...)
	nativeEndian.PutUint16(attrs, uint16(len(attrs)))
	return attrs
}

// BeginDump requests a dump, and reads only its first reply.
func (c *Client) BeginDump(filter Filter) error {
	if err := c.dumpSockets[0].send(c.family.id, unix.NLM_F_DUMP, cmdGet, filter.attrs()); err != nil {
		return err
	}
	_, err := c.dumpSockets[0].receive()
	return err
}

// EndDump reads the rest of the dump that BeginDump began, and returns its number of entries.
func (c *Client) EndDump() (n int, err error) {
	err = c.dumpSockets[0].readReplies(func([]byte) error { n++; return nil })
	return n, err
}

// SetQueue changes how many bytes the kernel may queue.
func (l *Listener) SetQueue(bytes int) error {
	return l.sock.control(func(fd int) error { return unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, bytes/2) })
}
