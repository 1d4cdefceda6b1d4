# The tests that take too long for "make test", or need more software. docs/internals/testing.md
# describes them.

SEEDS       ?= 1000
FUZZTIME    ?= 10s

# The servers that the health checks are tried against.
CHECKED := nginx-light redis-server exim4-daemon-light dovecot-imapd dovecot-pop3d slapd unbound mariadb-server \
           postgresql freeradius sip-tester vsftpd tinyproxy-bin sn mon etcd-server

# "make test-kernels" runs all tests on KERNELS, and the core on CORE_KERNELS.
# Setting KERNELS alone leaves out the others.
ifeq ($(origin KERNELS),undefined)
CORE_KERNELS ?= 5.10 6.12 6.18
endif
KERNELS ?= 6.1 7

test-kernels e2e: LAB_TIMEOUT = 1h

##@ Longer tests

.PHONY: test-kernels
test-kernels: ## all tests that depend on the kernel, in guests (KERNELS="6.1 7", CORE_KERNELS="5.10 6.12 6.18", GUESTS, TESTS, ONLY)
	@+$(call prepare,$(KERNELS) $(CORE_KERNELS))
	@$(if $(PLAN),:,test/install.sh ldirectord)
	@$(SUITE) -target $@ -kernels '$(KERNELS)' -core-kernels '$(CORE_KERNELS)' $(TESTS)

.PHONY: e2e
e2e: deps build released fetch-$(KERNEL) ## the end-to-end tests, in guests (KERNEL=6.1|7, BACKEND=auto|nftables|bpf|xdp, ONLY=TestName)
	@$(SUITE) -target test-kernels -kernels $(KERNEL) ./test/e2e

.PHONY: sim
sim: ## the protocol attacked in virtual time: SEEDS worlds of each profile, and in the end a table of all that failed
	GOGC=2000 $(GO) test -tags sim -v ./membership -run '^(TestSimulation|TestSlowMachines|TestStallDuringDivisionChangeCostsOthersNoBucket)$$' -sim.seeds $(SEEDS) -timeout 0
	GOGC=2000 $(GO) test ./internal/saru/probe -run '^TestSingleModeSimulation$$' -owner.seeds $(SEEDS) -timeout 0

# SEEDS counts only if it is given: its default is that of the simulation.
CHAOS = -variant $(or $(VARIANT),both) -first $(or $(FIRST),1) $(if $(filter file,$(origin SEEDS)),,-seeds $(SEEDS)) \
        $(if $(LIST),-list $(LIST)) -parallel $(or $(PARALLEL),0) -bin $(or $(BIN),bin) -kernel $(KERNEL) \
        -out $(OUT)/chaos $(if $(V),-v) $(if $(PLAN),-plan)

.PHONY: chaos
chaos: $(if $(PLAN),,deps $(if $(BIN),,build)) ## all daemons under random events, judged from outside, as root (VARIANT=native|guest, SEEDS, FIRST, LIST, PARALLEL, BACKEND, BIN, PLAN=1)
	@$(GO) build -o bin/ ./test/chaos/cmd/chaos
	bin/chaos $(strip $(CHAOS))

.PHONY: fuzz
fuzz: ## every fuzz target for FUZZTIME=10s, one after another; ends with what failed and its input
	$(GO) run ./test/cmd/fuzz -time $(FUZZTIME)

.PHONY: bound
bound: deps build $(KERNELS:%=fetch-%) ## the lease's bound by packet captures, natively and in guests (KERNELS, BACKEND=auto|nftables|bpf|xdp)
	@$(SUITE) -target $@ -kernels '$(KERNELS)' $(TESTS)

.PHONY: rolling
rolling: SHORT =
rolling: deps build fetch-$(KERNEL) ## each director drained and restarted under load as a test, in a guest (KERNEL=6.1|7)
	@$(SUITE) -target $@ -kernels $(KERNEL) $(TESTS)

.PHONY: test-modes
test-modes: SHORT =
test-modes: deps build released $(KERNELS:%=fetch-%) ## modes single and auto, resources and remote requests, natively and in guests (KERNELS, ONLY=TestName)
	@$(SUITE) -target $@ -kernels '$(KERNELS)' $(TESTS)

.PHONY: test-routed
test-routed: SHORT =
test-routed: deps build fetch-$(KERNEL) ## mode routed: with BIRD and FRR natively, and with IPVS in guests, as root (KERNEL=6.1|7, ONLY=TestName)
	@$(SUITE) -target $@ -kernels $(KERNEL) $(TESTS)

.PHONY: test-differential
test-differential: SHORT =
test-differential: deps build fetch-$(KERNEL) ## the same files and events under keepalived and under saru, as root (ONLY=TestName)
	@$(SUITE) -target $@ -kernels $(KERNEL) ./test/differential

.PHONY: test-firewalls
test-firewalls: deps ## saru and its printed rules in nftables, iptables, ufw and firewalld, as root; installs those, which may start at the next boot
	@test/install.sh iptables ufw firewalld dbus-daemon
	$(GO) test -count=1 -run '^(TestPrintedFirewallRulesSuffice|TestFirewalldDoesNotDisturbShare)$$' $(if $(V),-v) ./cmd/saru

.PHONY: test-checks
test-checks: ## every health check against a real server, as root; installs Exim in place of another mail server
	@test/install.sh iproute2 socat $(CHECKED)
	CHECKER_TEST_SERVERS=1 $(GO) test -count=1 -tags oracle $(if $(V),-v) ./health/checker
	CHECKER_TEST_SERVERS=1 $(GO) test -count=1 -run '^TestDNS' $(if $(V),-v) ./cmd/checkd

.PHONY: test-sharing
test-sharing: ## checkd's cluster: 400 simulations, 37,000 checks, the time to all tables, mon's alert scripts (as root)
	@test/install.sh mon
	@test -e /usr/lib/sendmail || test/install.sh exim4-daemon-light
	$(GO) test -v -run 'TestSimulation|TestLargeClusterNeedsLittleTrafficAndMemory' ./internal/checkd/cluster/core -seeds 400
	$(GO) test -bench . -benchtime 50x ./internal/checkd/cluster ./internal/checkd/alert

.PHONY: test-console
test-console: deps build fetch-$(KERNEL) ## 'saru web' in Chromium, alert rules by promtool; screenshots in out/console
	@test/install.sh chromium prometheus icinga2-bin systemd
	@mkdir -p $(OUT)/console
	SARU_LAB_ACCEL=icount $(GO) test -count=1 -timeout 30m -run '^TestConsoleShowsRealSyncdAndCheckd$$' ./test/console \
		-exec '$(CURDIR)/bin/lab run --smp 1 --kernel $(KERNEL) --out $(abspath $(OUT))/console --env SARU_CONSOLE_OUT=/lab/out --'
	SARU_CONSOLE_OUT=$(abspath $(OUT))/console $(GO) test -count=1 -skip '^TestConsoleShowsRealSyncdAndCheckd$$' ./test/console
	$(GO) test -count=1 -run '^TestRemoteRequestsInClusterWithOlderRelease$$' ./cmd/saru

.PHONY: test-without-btf
test-without-btf: deps ## what saru and syncd say of BPF on a kernel without BTF, in User-Mode Linux
	@test/install.sh user-mode-linux
	$(GO) test -count=1 -exec $(CURDIR)/test/without-btf.sh -run '^TestWithoutBTF$$' ./internal/saru/preflight ./ipvs/observer

.PHONY: test-packages test-guides
test-packages test-guides: SHORT =
test-packages: root-bookworm root-trixie ## all packages, lintian, and install to purge on Debian 12 and 13, as root
	@test/install.sh lintian rpm file
	rm -rf out/$@ && $(MAKE) dist DIST=out/$@ LEVEL=1
	@$(SUITE) -target $@ $(TESTS)

# Guides share guests: killed directors must leave a kernel in which the next ones work.
test-guides: PACKAGES += openssh-client bird2
test-guides: LAB_TIMEOUT = 2h
test-guides: deps build try-programs root-bookworm root-bookworm-lvs root-bookworm-bird fetch-$(KERNEL) ## "make try", and the commands of the README and the guides in a guest (ONLY=TestName)
	rm -rf out/$@ && $(MAKE) deb DIST=out/$@ LEVEL=0
	$(GO) test -count=1 -run '^TestInstallForGuides$$' ./test/firsthour
	@$(SUITE) -target $@ -kernels $(KERNEL) $(TESTS)
