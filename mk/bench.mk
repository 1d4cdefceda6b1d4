# The measurements of docs/performance.md. Run them on a machine that does nothing else,
# and not with -j.

CLOCK       ?= virtual
MILLIONS    ?= 10
BULK        ?= 300000
DURATION    ?= 1h
SPINNERS    ?=
LEASE       ?= 300ms

# A measurement in a guest whose clock counts instructions. A guest has none of
# the caller's environment: what a test is switched on by goes by --env.
MEASURE = SARU_LAB_ACCEL=icount $(GO) test -count=1 -timeout 1h -v -exec '$(CURDIR)/bin/lab run --smp 1 --kernel $(KERNEL) --timeout 1h

##@ Measure

.PHONY: bench
bench: bench-go bench-wire bench-convergence bench-mesh bench-memory bench-failover bench-routed bench-idle bench-gray bench-peers bench-threads bench-receive bench-observer bench-bulk bench-checks bench-checkd bench-capacity compare ## all that follows but bench-busy, one after another, which takes hours (KERNEL=6.1|6.12)

.PHONY: bench-go
bench-go: ## benchmarks, with allocations
	$(GO) test -run '^$$' -bench . -benchmem ./...

.PHONY: bench-admission
bench-admission: deps ## of those, a packet's cost by each backend, without a filter and by iptables -m cluster, as root
	$(GO) test -run '^$$' -bench '^BenchmarkBackends$$' -benchtime 200x ./partition/nft

.PHONY: bench-wire
bench-wire: ## bytes that a connection takes on the wire
	$(GO) test -count=1 -run '^TestBytesPerRecord$$' -v ./syncproto/peer

.PHONY: bench-convergence
bench-convergence: ## seconds until tables are equal, after 5 % loss and a blackout, in virtual time
	$(GO) test -count=1 -run '^TestMirrorsConvergeSoonAfterBlackout$$' -v ./internal/syncd/engine

.PHONY: bench-mesh
bench-mesh: ## 64 syncds in virtual time: routed flows under random faults, many that join at once, and the cost of a connection
	GOGC=400 $(GO) test -count=1 -timeout 1h -v ./internal/syncd/engine -routed.directors 64 -routed.seeds 2 -routed.rounds 1 -routed.rate 20 \
		-run '^Test(RoutedFlowsSurvive|CostOfRouted|DirectorThatMeetsMany|ManyDirectorsThatReturn)'

.PHONY: bench-memory
bench-memory: ## resident memory of the mirror, of one million connections and of MILLIONS=10
	CONNTABLE_MILLIONS=$(MILLIONS) $(GO) test -count=1 -timeout 1h -run '^TestMemory$$' -v ./conntable

.PHONY: bench-threads
bench-threads: deps build kmod ## syncd on each source beside the kernel's own sync threads, in a guest (KERNEL=6.1|6.12)
	bin/lab fetch --kernel $(KERNEL)
	$(MEASURE) --env SARU_MEASURE=1 --env SYNCD_TEST_BINARY=$(CURDIR)/bin/syncd --' -run '^TestMeasureRate$$' ./internal/syncd

.PHONY: bench-receive
bench-receive: deps build fetch-$(KERNEL) ## what a director pays for the connections of seven others, in a guest (KERNEL=6.1|6.12)
	$(MEASURE) --append ip_vs.conn_tab_bits=16 --env SARU_MEASURE=1 --' -run '^TestMeasureReceiving$$' ./internal/syncd

.PHONY: bench-observer
bench-observer: deps build ## what syncd's BPF programs add to a packet, and the time of a dump, in a guest (KERNEL=6.1|7)
	bin/lab fetch --kernel $(KERNEL)
	$(MEASURE) --append ip_vs.conn_tab_bits=16 --env SARU_MEASURE=1 --' -run '^TestMeasureObserver$$' ./ipvs/observer

.PHONY: bench-bulk
bench-bulk: deps build ## how fast a kernel takes BULK=300000 connections, its table of 2^12 and of 2^20 buckets, in guests (KERNEL=6.1|7)
	bin/lab fetch --kernel $(KERNEL)
	$(MEASURE) --append ip_vs.conn_tab_bits=12 --env IPVS_BULK=$(BULK) --' -run '^TestBulkInjectionLosesNoEntry$$' ./ipvs
	$(MEASURE) --append ip_vs.conn_tab_bits=20 --env IPVS_BULK=$(BULK) --' -run '^TestBulkInjectionLosesNoEntry$$' ./ipvs

.PHONY: bench-checkd
bench-checkd: deps build fetch-$(KERNEL) ## 37,298 servers into IPVS, and a failure into three tables; beside keepalived and ldirectord
	$(MEASURE) --env SARU_MEASURE=1 --' -run '^TestMeasureCheckd' ./test/e2e

.PHONY: bench-checks
bench-checks: deps build fetch-$(KERNEL) ## processor time of 1,000 checks a second; in a guest beside keepalived and ldirectord
	SARU_MEASURE=1 CHECKD_TEST_BINARY=$(CURDIR)/bin/checkd $(GO) test -count=1 -v ./test/measure/checks
	$(MEASURE) --env SARU_MEASURE=1 --env CHECKD_TEST_BINARY=$(CURDIR)/bin/checkd --' ./test/measure/checks

.PHONY: bench-failover
bench-failover: deps build ## 30 power cuts each of saru and of keepalived, as root
	$(GO) run ./test/measure/failover/cmd/failover

.PHONY: bench-routed
bench-routed: deps build ## power cuts in mode routed, with BIRD and FRR and five settings of BFD, as root; under 4 minutes (CUTS=15)
	$(GO) run ./test/measure/failover/cmd/failover -routed -kills $(or $(CUTS),15) -out $(OUT)/routed

.PHONY: bench-busy
bench-busy: deps build ## on loaded processors no director is taken for dead or found at fault (DURATION=1h, SPINNERS=two a processor, LEASE=300ms|auto)
	$(GO) run ./test/measure/failover/cmd/failover -busy $(DURATION) -lease $(LEASE) $(if $(SPINNERS),-spinners $(SPINNERS))

.PHONY: bench-idle
bench-idle: deps build ## processor time of an idle director of three, with a fixed lease and an automatic one, beside keepalived
	$(GO) run ./test/measure/failover/cmd/failover -idle 30s

.PHONY: bench-gray
bench-gray: deps build ## seconds until a director at fault has no share, and until it is back; with IPVS in a guest (KERNEL=6.1|7)
	$(GO) test -count=1 -v -run '^TestProbesDetectGrayFailures$$' ./cmd/saru
	bin/lab fetch --kernel $(KERNEL)
	$(MEASURE) --env SARU_MEASURE=1 --' -run '^TestProbesDetectGrayFailuresOfIPVS$$' ./cmd/saru

.PHONY: bench-peers
bench-peers: deps ## syncd beside conntrackd, 20,000 flows a second and as many as there can be, as root
	$(GO) run ./test/measure/versus/cmd/versus
	$(GO) run ./test/measure/versus/cmd/versus -rate 0

.PHONY: bench-capacity
bench-capacity: deps build fetch-$(KERNEL) ## clusters against one plain director, in guests (CLUSTERS=bpf:2,routed:8, KINDS=short,slow,long, RATES=100,max, BIN=bin, PROFILE=1)
	$(GO) build -o bin/ ./test/measure/capacity/cmd/capacity
	bin/capacity --kernel $(KERNEL) --out $(OUT)/capacity $(if $(BIN),--bin '$(BIN)') $(if $(filter-out 0,$(PROFILE)),--profile) \
		$(if $(CLUSTERS),--clusters '$(CLUSTERS)') $(if $(KINDS),--kinds '$(KINDS)') $(if $(RATES),--rates '$(RATES)')

.PHONY: compare
compare: deps build kmod ## the kernel's sync threads, syncd's tap, the module and BPF, side by side (KERNEL=6.1|6.12, CLOCK=virtual|real)
	$(GO) build -o bin/ ./test/measure/compare/cmd/compare
	bin/compare --host --clock $(CLOCK) --kernel $(KERNEL) --out $(CURDIR)/$(OUT)/compare-$(KERNEL)
