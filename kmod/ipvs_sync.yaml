# SPDX-License-Identifier: GPL-2.0-only
---
name: IPVS_SYNC

protocol: genetlink

doc: |
  Connections of IPVS (the Linux Virtual Server), to and from user space, by
  the module ip_vs_user_sync. Each request concerns the network namespace of
  its socket. All takes CAP_NET_ADMIN; to get, for stats and events that of the
  network namespace's owner is enough.

uapi-header: ip_vs_user_sync.h

definitions:
  -
    type: const
    name: max-conns
    doc: Connections in one create or delete at most.
    value: 256
  -
    type: enum
    name: kind
    doc: What happened to an entry.
    entries:
      - unspec
      -
        name: new
        doc: A packet made it.
      -
        name: state
        doc: Its state changed.
      -
        name: update
        doc: It was refreshed, or its expiry was postponed.
      -
        name: adopted
        doc: The first packet came to an entry that create made or changed.
      -
        name: expired
        doc: It is gone from the table.

attribute-sets:
  -
    name: ipvs-sync
    name-prefix: ipvs-sync-a-
    attributes:
      -
        name: pad
        type: pad
      -
        name: conn
        type: nest
        nested-attributes: conn
        multi-attr: true
      -
        name: results
        type: binary
        sub-type: s32
        doc: |
          For each conn of the request, in its order, a negative errno, or
          the sum of 1 (it was created, otherwise updated) and 2 (it is bound
          to the entry of a real server); 0 for each that was deleted.
      -
        name: cpu
        type: u32
        doc: The stream that seq counts.
      -
        name: seq
        type: u64
        doc: Number of the notification on this CPU; one more each time.
      -
        name: dropped
        type: u64
        doc: |
          Events that were lost on this CPU so far. When it has grown, or a
          number is missing, the table must be dumped to know it again.
      -
        name: stats
        type: nest
        nested-attributes: stats
  -
    name: conn
    name-prefix: ipvs-sync-conn-
    doc: |
      An entry of the connection table. The length of caddr, 4 or 16, gives
      the family of caddr and vaddr, that of daddr its own.
    attributes:
      -
        name: pad
        type: pad
      -
        name: protocol
        type: u8
        doc: IANA's number; 0 for a template of a firewall mark's service.
      -
        name: caddr
        type: binary
        doc: The client's address.
        checks:
          min-len: 4
          max-len: 16
      -
        name: cport
        type: u16
        byte-order: big-endian
        doc: The client's port; 0 for a template.
      -
        name: vaddr
        type: binary
        doc: The virtual address; the mark for a template of one.
        checks:
          min-len: 4
          max-len: 16
      -
        name: vport
        type: u16
        byte-order: big-endian
      -
        name: flags
        type: u32
        doc: |
          IP_VS_CONN_F_ of linux/ip_vs.h, as the sync protocol carries them.
          In a key only the one of templates (0x1000) counts.
      -
        name: daddr
        type: binary
        doc: The real server's address.
        checks:
          min-len: 4
          max-len: 16
      -
        name: dport
        type: u16
        byte-order: big-endian
      -
        name: state
        type: u16
        doc: Index into the protocol's states, see net/ip_vs.h.
      -
        name: fwmark
        type: u32
        doc: Mark of the packet that made the entry; absent if 0.
      -
        name: timeout
        type: u32
        doc: The state's full timeout, ms.
      -
        name: remaining
        type: u32
        doc: Until the entry expires if nothing comes, ms.
      -
        name: pkts
        type: u32
        doc: Packets of the client that the owner of the entry counted.
      -
        name: seq
        type: binary
        doc: |
          How sequence numbers are moved, six u32 in host byte order, initial
          number, delta and delta before, first to the real server, then from
          it. There if flags has 0x600.
        checks:
          exact-len: 24
      -
        name: pe-name
        type: string
        doc: Persistence engine of a template.
        checks:
          max-len: 16
      -
        name: pe-data
        type: binary
        doc: The engine's data, part of the template's key.
        checks:
          min-len: 1
          max-len: 255
      -
        name: bound
        type: flag
        doc: Bound to the entry of a real server. Output only.
      -
        name: kind
        type: u8
        enum: kind
        doc: Of events. Output only.
      -
        name: stamp
        type: u64
        doc: |
          CLOCK_MONOTONIC, ns, from just before the entry was read; of an
          expiry, from before the entry left the table. Of two reports of one
          key the later holds. Output only.
      -
        name: cookie
        type: u64
        doc: Distinguishes this entry from another one of the same key. Output only.
      -
        name: commanded
        type: flag
        doc: Expired by delete. Output only.
      -
        name: expect-pkts
        type: u32
        doc: |
          Refuse with EBUSY if the entry's pkts is not this. Taken only.
  -
    name: stats
    name-prefix: ipvs-sync-stats-
    doc: Counters of this network namespace.
    attributes:
      -
        name: pad
        type: pad
      -
        name: new
        type: u64
        doc: Events reported, by their kind.
      -
        name: state
        type: u64
      -
        name: update
        type: u64
      -
        name: adopted
        type: u64
      -
        name: expired
        type: u64
      -
        name: coalesced
        type: u64
        doc: Events that were reported with the one before them.
      -
        name: batches
        type: u64
        doc: Notifications sent.
      -
        name: overruns
        type: u64
        doc: Notifications for which some listener's queue was full.
      -
        name: dropped
        type: u64
        doc: Events lost for want of memory.
      -
        name: created
        type: u64
        doc: Connections, by commands.
      -
        name: updated
        type: u64
      -
        name: deleted
        type: u64
      -
        name: refused
        type: u64
      -
        name: conns
        type: u64
        doc: Entries that exist now.
      -
        name: table-size
        type: u64
        doc: Hash buckets, of all namespaces together.

operations:
  name-prefix: ipvs-sync-cmd-
  list:
    -
      name: get
      doc: |
        Get one entry by its key, ESRCH if there is none. A dump reports all entries, or those of the
        protocol, vaddr, vport, daddr and dport that a conn in the request
        has. It is no snapshot, but reports each entry that is in the table all
        the time at least once.
      attribute-set: ipvs-sync
      do: &get
        request:
          attributes:
            - conn
        reply:
          attributes:
            - conn
      dump: *get
    -
      name: create
      doc: |
        Make entries, or update those of the same key. Needed are the key,
        flags, daddr, dport, state and timeout. An entry with another real
        server is replaced; if the news are of an inactive connection they are
        refused with ESTALE.
      attribute-set: ipvs-sync
      flags: [ admin-perm ]
      do: &change
        request:
          attributes:
            - conn
        reply:
          attributes:
            - results
    -
      name: delete
      doc: |
        Delete entries by their keys; with daddr and dport only if they have
        that real server. EBUSY for an entry that controls others or whose
        packet is being handled.
      attribute-set: ipvs-sync
      flags: [ admin-perm ]
      do: *change
    -
      name: stats
      doc: Get counters.
      attribute-set: ipvs-sync
      do:
        reply:
          attributes:
            - stats
    -
      name: events
      doc: |
        Entries that were made, changed, or expired. Sent about a millisecond
        after the first of them, from each CPU.
      attribute-set: ipvs-sync
      mcgrp: events
      event:
        attributes:
          - cpu
          - seq
          - dropped
          - conn

mcast-groups:
  list:
    -
      name: events
