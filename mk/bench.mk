# The measurements of docs/performance.md. Run them on a machine that does nothing else,
# and not with -j.

CLOCK       ?= virtual
MILLIONS    ?= 10
BULK        ?= 300000
SPINNERS    ?=
LEASE       ?= 300ms

# Runs the tests that name the target, one at a time, and shows their output. Their guests'
# clocks count instructions.
MEASURE = @$(SUITE) -v -timeout 1h -kernels $(KERNEL)

# Each is a target bench-NAME. "make bench" without a name leaves out the last two.
BENCHMARKS := go wire convergence mesh memory failover routed idle gray peers threads receive observer bulk scale \
              checks checkd capacity proxy compare admission busy

##@ Measure

.PHONY: bench
bench: ## one measurement (NAME=failover; "make bench-list" has the names), or nearly all, which takes hours (KERNEL=6.1|6.12)
	$(if $(filter-out $(BENCHMARKS),$(NAME)),$(error NAME=$(NAME) is unknown; choose among $(BENCHMARKS)))
	@for name in $(or $(NAME),$(filter-out admission busy,$(BENCHMARKS))); do $(MAKE) --no-print-directory bench-$$name || exit; done

.PHONY: bench-list
bench-list: ## list the measurements
	@awk -F ':.*#> ' '/^bench-[a-z]+:.*#> / {printf "  make bench NAME=%-12s %s\n", substr($$1, 7), $$2}' $(MAKEFILE_LIST)

.PHONY: bench-go
bench-go: #> benchmarks, with allocations
	$(GO) test -run '^$$' -bench . -benchmem ./...

.PHONY: bench-admission
bench-admission: deps #> of those, a packet's cost by each backend, without a filter and by iptables -m cluster, as root
	$(GO) test -run '^$$' -bench '^BenchmarkBackends$$' -benchtime 200x ./partition/nft

.PHONY: bench-wire
bench-wire: suite #> bytes that a connection takes on the wire
	$(MEASURE) $(TESTS)

.PHONY: bench-convergence
bench-convergence: suite #> seconds until tables are equal, after 5 % loss and a blackout, in virtual time
	$(MEASURE) $(TESTS)

.PHONY: bench-mesh
bench-mesh: suite #> 64 syncds in virtual time: routed flows under random faults, many that join at once, and the cost of a connection
	$(MEASURE) -env GOGC=400 -args '-routed.directors 64 -routed.seeds 2 -routed.rounds 1 -routed.rate 20' $(TESTS)

.PHONY: bench-memory
bench-memory: suite #> resident memory of the mirror, of one million connections and of MILLIONS=10
	$(MEASURE) -env CONNTABLE_MILLIONS=$(MILLIONS) $(TESTS)

.PHONY: bench-threads
bench-threads: suite #> syncd on each source beside the kernel's own sync threads, in a guest (KERNEL=6.1|6.12)
	$(MEASURE) $(TESTS)

.PHONY: bench-receive
bench-receive: suite #> what a director pays for the connections of seven others, in a guest (KERNEL=6.1|6.12)
	$(MEASURE) -append ip_vs.conn_tab_bits=16 $(TESTS)

.PHONY: bench-observer
bench-observer: suite #> what syncd's BPF programs add to a packet, and the time of a dump, in a guest (KERNEL=6.1|7)
	$(MEASURE) -append ip_vs.conn_tab_bits=16 $(TESTS)

.PHONY: bench-bulk
bench-bulk: suite #> how fast a kernel takes BULK=300000 connections, its table of 2^12 and of 2^20 buckets, in guests (KERNEL=6.1|7)
	$(MEASURE) -append ip_vs.conn_tab_bits=12 -env IPVS_BULK=$(BULK) $(TESTS)
	$(MEASURE) -append ip_vs.conn_tab_bits=20 -env IPVS_BULK=$(BULK) $(TESTS)

# The table has the 2^20 buckets that the package sets.
.PHONY: bench-scale
bench-scale: suite #> memory at rest, and large tables, in a guest and natively (SIZES=30000,300000,1000000, ROWS=rest,join,delete, SYSTEMS=tree,0.6.0,kernel, MEMORY=4096)
	$(MEASURE) -timeout 4h -append ip_vs.conn_tab_bits=20 $(MEMORY:%=-memory %) \
		-args '$(SIZES:%=-scale.sizes=%) $(ROWS:%=-scale.rows=%) $(SYSTEMS:%=-scale.systems=%)' ./test/measure/scale
	$(if $(ROWS)$(PLAN),,GO=$(GO) test/scripts/bench-scale.sh $(if $(findstring 0.6.0,$(SYSTEMS)),68cf3d7d))

.PHONY: bench-checkd
bench-checkd: suite #> 37,298 servers into IPVS, and a failure into three tables; beside keepalived and ldirectord
	$(MEASURE) $(TESTS)

.PHONY: bench-checks
bench-checks: suite #> processor time of 1,000 checks a second; in a guest beside keepalived and ldirectord
	$(MEASURE) $(TESTS)

.PHONY: bench-failover
bench-failover: deps build #> 30 power cuts each of saru and of keepalived, as root
	$(GO) run ./test/measure/failover/cmd/failover

.PHONY: bench-routed
bench-routed: deps build #> power cuts in mode routed, with BIRD and FRR and five settings of BFD, as root; under 4 minutes (CUTS=15)
	$(GO) run ./test/measure/failover/cmd/failover -routed -kills $(or $(CUTS),15) -out $(OUT)/routed

.PHONY: bench-busy
bench-busy: deps build #> on loaded processors no director is taken for dead or found at fault (DURATION=1h, SPINNERS=two a processor, LEASE=300ms|auto)
	$(GO) run ./test/measure/failover/cmd/failover -busy $(or $(DURATION),1h) -lease $(LEASE) $(if $(SPINNERS),-spinners $(SPINNERS))

.PHONY: bench-idle
bench-idle: deps $(if $(filter-out bin,$(BIN)),,build) #> an idle director of three and of eight beside keepalived, as root (DIRECTORS=8 for one row, BACKEND=nftables|bpf, BIN=bin)
	$(GO) run ./test/measure/failover/cmd/failover -idle 30s -out $(OUT)/idle $(if $(BIN),-bin '$(BIN)') \
		$(if $(DIRECTORS),-directors '$(DIRECTORS)') $(if $(BACKEND),-backend '$(BACKEND)')

.PHONY: bench-gray
bench-gray: suite #> seconds until a director at fault has no share, and until it is back; with IPVS in a guest (KERNEL=6.1|7)
	$(MEASURE) $(TESTS)

.PHONY: bench-peers
bench-peers: deps #> syncd beside conntrackd, 20,000 flows a second and as many as there can be, as root
	$(GO) run ./test/measure/versus/cmd/versus
	$(GO) run ./test/measure/versus/cmd/versus -rate 0

.PHONY: bench-capacity
bench-capacity: deps build fetch-$(KERNEL) #> clusters against one plain director, in guests (CLUSTERS=bpf:2,routed+xdp:8, KINDS=short,slow,long, RATES=100,max, BIN=bin, PROFILE=1)
	$(GO) build -o bin/ ./test/measure/capacity/cmd/capacity
	bin/capacity --kernel $(KERNEL) --out $(OUT)/capacity $(if $(BIN),--bin '$(BIN)') $(if $(filter-out 0,$(PROFILE)),--profile) \
		$(if $(CLUSTERS),--clusters '$(CLUSTERS)') $(if $(KINDS),--kinds '$(KINDS)') $(if $(RATES),--rates '$(RATES)')

.PHONY: bench-proxy
bench-proxy: deps build #> HAProxy with TLS on two to four directors against a keepalived pair, as root; 13 minutes (ROUNDS=5)
	$(GO) build -o bin/ ./test/measure/proxy/cmd/proxy
	bin/proxy -out $(OUT)/proxy $(ROUNDS:%=-rounds %)

.PHONY: bench-compare
bench-compare: deps build kmod #> the kernel's sync threads, syncd's tap, the module and BPF, side by side (KERNEL=6.1|6.12, CLOCK=virtual|real)
	$(GO) build -o bin/ ./test/measure/compare/cmd/compare
	bin/compare --host --clock $(CLOCK) --kernel $(KERNEL) --out $(CURDIR)/$(OUT)/compare-$(KERNEL)
