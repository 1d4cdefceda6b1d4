package firsthour

import (
	"testing"
	"time"
)

const heartbeatGuide = "docs/guide-heartbeat.md"

// newDatabasePair has a stand-in for PostgreSQL: an open port, and a psql that leaves a file behind.
func newDatabasePair(t *testing.T) *site {
	s := newProxyPair(t)
	s.page = heartbeatGuide
	s.addHost("router", "10.9.0.1")
	s.runOnPair(`ip route add default via 10.9.0.1
		useradd postgres
		printf '#!/bin/sh\ntouch /tmp/promoted\n' | install /dev/stdin /usr/local/bin/psql`)
	s.startWebServerAt("d1", ":5432")
	s.startWebServerAt("d2", ":5432")
	return s
}

func TestGuideForNewDatabasePairPromotesReplicaWithoutFailback(t *testing.T) {
	const lease = 3400 * time.Millisecond
	s := newDatabasePair(t)
	s.runSections("A new pair")
	s.awaitConnsTo(vip, "d1")
	s.repeatUntil("d1", "rm /tmp/promoted", "")
	s.mustRun("d2", "test ! -e /tmp/promoted")

	s.unplug("d1")
	s.repeatUntil("d2", "test -e /tmp/promoted", "")
	s.runSections("At a failure")
	conns := s.awaitConnsTo(vip, "d2")

	s.mustRun("switch", "ip link set d1-eth0 up")
	s.repeatUntil("d2", "saru health", "d2@10.9.0.3 has share 1; standby: d1")
	// A failback would come within this time.
	time.Sleep(2 * lease)
	s.assertConnsAlive(conns)
	s.mustRun("d1", "test ! -e /tmp/promoted")
}

func TestGuideFromHeartbeatLeavesResourcesCommentedOut(t *testing.T) {
	s := newDatabasePair(t)
	s.runSections("From heartbeat with resources")
	s.runOnPair("grep '^#resources.*postgresql' /etc/saru/saru.toml")
}
