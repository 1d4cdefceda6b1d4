package membership

import (
	"encoding/binary"

	"saru/internal/filechange"
)

// This file announces what package filechange needs to know of each director.

// The alias keeps the embedded field of Core unexported.
type fileChangeSlot = filechange.Slot

// fileFlagAwaitsPriorities is filechange.Report.AwaitsPriorities on the wire.
const fileFlagAwaitsPriorities = 1

func (c *Core) ownFileReport() filechange.Report {
	state := filechange.Of(c)
	report := state.Pings.Report()
	if c.hasPriority() {
		report.PrioritiesID = state.Priorities.ID(c.cfg.Priorities)
		report.AwaitsPriorities = c.failback.awaitsPriorities
	}
	return report
}

func (c *Core) hasFileReport() bool { return c.ownFileReport() != filechange.Report{} }

func appendFileReport(b []byte, report filechange.Report) []byte {
	b = binary.BigEndian.AppendUint32(b, report.PingListID)
	b = append(b, report.LostPingNodes)
	b = binary.BigEndian.AppendUint32(b, report.PrioritiesID)
	if report.AwaitsPriorities {
		return append(b, fileFlagAwaitsPriorities)
	}
	return append(b, 0)
}

func (r *messageReader) readFileReport() filechange.Report {
	return filechange.Report{
		PingListID: r.Uint32(), LostPingNodes: r.Uint8(),
		PrioritiesID: r.Uint32(), AwaitsPriorities: r.Uint8()&fileFlagAwaitsPriorities != 0,
	}
}
