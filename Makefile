# Targets install what they need: Debian packages with apt-get, Go tools at
# pinned versions, lab kernels as unpacked packages below .cache.

# sudo's PATH lacks the place where Go's own installer puts it.
GO          ?= $(if $(shell command -v go),go,/usr/local/go/bin/go)
VERSION     ?= $(shell packaging/dist/version.sh)
KERNEL      ?= 6.1
SYNC        ?= syncd
BACKEND     ?= nftables
SOURCE      ?= auto
CLOCK       ?= virtual
OUT         ?= out
SEEDS       ?= 1000
FUZZTIME    ?= 10s
MILLIONS    ?= 10
BULK        ?= 300000
DURATION    ?= 1h
SPINNERS    ?=
LEASE       ?= 300ms
DESTDIR     ?=
PREFIX      ?= /usr/local
SYSCONFDIR  ?= /etc
BIN         ?= bin
DIST        ?= $(OUT)/dist
NATIVE      := $(shell uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
ARCH        ?= $(NATIVE)
STATICCHECK := honnef.co/go/tools/cmd/staticcheck@v0.8.2
GOFUMPT     := mvdan.cc/gofumpt@v0.12.0

# Debian packages that the tests and the demo run: the real servers, the
# peers, the emulator.
PACKAGES := qemu-system-x86 busybox-static xz-utils nftables ipvsadm iproute2 kmod \
            nginx-light redis-server curl iputils-ping keepalived lsb-base tcpdump procps
# And what the kernel module is built with, where it is built; the peers that
# are measured beside us.
lab-files bench compare kmod kmod-test kmod-debug kmod-deb: PACKAGES += gcc make binutils sparse
kmod-deb: PACKAGES += dkms dpkg-dev
bench bench-peers: PACKAGES += conntrackd conntrack
bench bench-checks bench-checkd e2e: PACKAGES += ldirectord

# The servers that the health checks are tried against.
CHECKED := nginx-light redis-server exim4-daemon-light dovecot-imapd dovecot-pop3d slapd unbound mariadb-server \
           postgresql freeradius sip-tester vsftpd tinyproxy-bin sn mon etcd-server

# What the BPF programs are compiled with.
BPF_PACKAGES := clang-14 llvm-14 libbpf-dev linux-libc-dev

# "make test-kernels" runs all tests on KERNELS, and the core on CORE_KERNELS.
# Setting KERNELS alone leaves out the others.
ifeq ($(origin KERNELS),undefined)
CORE_KERNELS ?= 5.10 6.12 6.18
endif
KERNELS ?= 6.1 7

# The kernels that the module can be built for.
MODULE_KERNELS := 6.1 6.12

# The Go packages whose tests the targets choose from.
TESTS ?= ./...

# How long one test process or guest may run.
LAB_TIMEOUT ?= 30m
test-kernels e2e: LAB_TIMEOUT = 1h

# How many guests run side by side.
GUESTS ?= 2

# Runs the tests of a target. Each test declares in its source what it needs: see
# "go doc ./test/need". ONLY is a regular expression for "place package TestName";
# V=1 shows the output of all tests; PLAN=1 only prints where each test would run.
SUITE = $(GO) run ./test/cmd/suite $(SHORT) $(if $(V),-v) $(if $(PLAN),-plan) -guests $(GUESTS) -timeout $(LAB_TIMEOUT) \
        -out $(OUT) -only '$(value ONLY)'
SHORT = -short

# Installs, fetches and builds what guests with the kernels $(1) need, beside the compiler.
prepare = $(if $(PLAN),:,$(MAKE) --no-print-directory -j2 lab-files compile KERNELS='$(1)')

# The backend of the shares that name none, in the tests of cmd/saru and test/e2e.
export SARU_TEST_BACKEND = $(BACKEND)
# syncd's source in the tests that name none.
export SARU_TEST_SOURCE = $(SOURCE)

export CGO_ENABLED = 0
# Programs, tests and vet share compiled packages only if their flags are the same.
export GOFLAGS += -trimpath
# Plain "go vet" and friends must not reach for another toolchain.
export GOTOOLCHAIN = local
# A user's build may: Go then fetches the version that go.mod names.
build try: GOTOOLCHAIN = auto
programs-%: GOTOOLCHAIN = auto

.PHONY: help
help: ## list the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / {printf "  make %-18s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: toolchain
toolchain:
	@packaging/dist/toolchain.sh $(GO)

.PHONY: build
build: toolchain ## static binaries bin/saru, bin/syncd and bin/checkd, and the lab's bin/lab and bin/demo
	$(GO) build -ldflags '-X main.version=$(VERSION)' -o bin/ ./cmd/saru ./cmd/syncd ./cmd/checkd ./test/lab/cmd/lab ./test/demo/cmd/demo

.PHONY: deps
deps: ## install the Debian packages that tests and demo need (as root)
	@test/install.sh $(PACKAGES)

.PHONY: bpf
bpf: ## compile the BPF programs; their objects are committed
	@test/install.sh $(BPF_PACKAGES)
	test/bpf.sh

.PHONY: bpf-check
bpf-check: ## fail if a committed BPF object is not what its source compiles to
	@test/install.sh $(BPF_PACKAGES)
	test/bpf.sh -check

.PHONY: lint
lint: bpf-check ## formatting (gofumpt), go vet, staticcheck, bpf-check
	@bad=$$($(GO) run $(GOFUMPT) -l .); test -z "$$bad" || { echo "gofumpt would change:"; echo "$$bad"; exit 1; }
	$(GO) vet ./...
	$(GO) run $(STATICCHECK) ./...

.PHONY: check
check: ## unit and simulation tests; needs no root, packages or emulator (TESTS=./ipvs, ONLY=TestName)
	@$(SUITE) -target $@ $(TESTS)

.PHONY: test
test: ## those, tests in namespaces, the module's build, and the shorter tests on Linux 6.1, as root (TESTS, ONLY)
	@+$(call prepare,6.1)
	@$(SUITE) -target $@ -kernels 6.1 $(TESTS)

.PHONY: test-kernels
test-kernels: ## all tests that depend on the kernel, in guests (KERNELS="6.1 7", CORE_KERNELS="5.10 6.12 6.18", GUESTS, TESTS, ONLY)
	@+$(call prepare,$(KERNELS) $(CORE_KERNELS))
	@$(if $(PLAN),:,test/install.sh ldirectord)
	@$(SUITE) -target $@ -kernels '$(KERNELS)' -core-kernels '$(CORE_KERNELS)' $(TESTS)

# One step after another, since apt allows one user at a time.
.PHONY: lab-files
lab-files: deps
	@for kernel in $(KERNELS); do $(GO) run ./test/lab/cmd/lab fetch --kernel $$kernel || exit; done
	@for kernel in $(filter $(MODULE_KERNELS),$(KERNELS)); do MAKEFLAGS= kmod/check.sh $$kernel || exit; done

# Fills Go's cache with the packages of the tests. The suite then only links them, and
# no test builds a release while others run in real time.
.PHONY: compile
compile: build
	@$(GO) list -export -test $(TESTS) >/dev/null
	@$(MAKE) --no-print-directory released

.PHONY: test-without-btf
test-without-btf: deps ## what saru and syncd say of BPF on a kernel without BTF, in User-Mode Linux
	@test/install.sh user-mode-linux
	$(GO) test -count=1 -exec $(CURDIR)/test/without-btf.sh -run '^TestWithoutBTF$$' ./internal/saru/preflight ./ipvs/observer

.PHONY: test-checks
test-checks: ## every health check against a real server, as root; installs Exim in place of another mail server
	@test/install.sh iproute2 socat $(CHECKED)
	CHECKER_TEST_SERVERS=1 $(GO) test -count=1 -tags oracle $(if $(V),-v) ./health/checker
	CHECKER_TEST_SERVERS=1 $(GO) test -count=1 -run '^TestDNS' $(if $(V),-v) ./cmd/checkd

fetch-%: deps
	@$(GO) run ./test/lab/cmd/lab fetch --kernel $*

.PHONY: released
released: ## the programs of each release, below .cache, for the tests of upgrades
	$(GO) test -count=1 -run '^TestBinaries$$' ./test/released

.PHONY: bound
bound: deps build $(KERNELS:%=fetch-%) ## the lease's bound by packet captures, natively and in guests (KERNELS, BACKEND=nftables|bpf|xdp)
	@$(SUITE) -target $@ -kernels '$(KERNELS)' $(TESTS)

.PHONY: e2e
e2e: deps build released fetch-$(KERNEL) ## the end-to-end tests, in guests (KERNEL=6.1|7, ONLY=TestName)
	@$(SUITE) -target test-kernels -kernels $(KERNEL) ./test/e2e

.PHONY: test-modes
test-modes: SHORT =
test-modes: deps build released $(KERNELS:%=fetch-%) ## modes single and auto, resources and remote requests, natively and in guests (KERNELS, ONLY=TestName)
	@$(SUITE) -target $@ -kernels '$(KERNELS)' $(TESTS)

.PHONY: test-console
test-console: deps build fetch-$(KERNEL) ## 'saru web' in Chromium, alert rules by promtool; screenshots in out/console
	@test/install.sh chromium prometheus icinga2-bin systemd
	@mkdir -p $(OUT)/console
	SARU_LAB_ACCEL=icount $(GO) test -count=1 -run '^TestBesideAllDaemons$$' ./test/console \
		-exec '$(CURDIR)/bin/lab run --smp 1 --kernel $(KERNEL) --out $(abspath $(OUT))/console --env SARU_CONSOLE_OUT=/lab/out --'
	SARU_CONSOLE_OUT=$(abspath $(OUT))/console $(GO) test -count=1 -skip '^TestBesideAllDaemons$$' ./test/console
	$(GO) test -count=1 -run '^TestRequestsBesideAReleasedDirector$$' ./cmd/saru

.PHONY: kmod
kmod: deps ## build the kernel module for Debian's 6.1 and 6.12, warnings are errors
	$(MAKE) -C kmod check

.PHONY: kmod-test
kmod-test: deps build ## the module's tests in a guest of each kernel
	$(MAKE) -C kmod test

.PHONY: kmod-debug
kmod-debug: KERNEL = 6.12
kmod-debug: deps build ## the module's tests on a kernel with KASAN, lockdep and kmemleak, built here first, which takes long (KERNEL=6.12|6.1)
	test/lab/debug-kernel.sh $(KERNEL)
	$(MAKE) -C kmod test KERNELS=$(KERNEL)-debug TIMEOUT=2h

.PHONY: kmod-deb
kmod-deb: deps ## the module's Debian package for DKMS, built and installed in a root of its own
	$(MAKE) -C kmod deb deb-test

.PHONY: rolling
rolling: SHORT =
rolling: deps build fetch-$(KERNEL) ## each director drained and restarted under load as a test, in a guest (KERNEL=6.1|7)
	@$(SUITE) -target $@ -kernels $(KERNEL) $(TESTS)

.PHONY: try try-programs
try: try-programs ## three directors, real servers and a client in namespaces; kill one and watch (as root)
	@bin/try

try-programs: toolchain
	$(GO) build -ldflags '-X main.version=$(VERSION)' -o bin/ ./cmd/... ./test/try

.PHONY: demo
demo: deps build ## three directors, six power cuts, every flow must live (KERNEL=6.1|7, SYNC=syncd|kernel|kernel-tuned, BACKEND=nftables|bpf|xdp, SOURCE=auto|bpf|daemon)
	bin/demo --host --kernel $(KERNEL) --sync $(SYNC) --backend $(BACKEND) --source $(SOURCE) --out $(CURDIR)/$(OUT)/demo-$(KERNEL)-$(SYNC)

.PHONY: race
race: ## unit and native tests under the race detector
	CGO_ENABLED=1 $(GO) test -race ./...

.PHONY: fuzz
fuzz: ## every fuzz target for FUZZTIME=10s, one after another; ends with what failed and its input
	$(GO) run ./test/cmd/fuzz -time $(FUZZTIME)

.PHONY: test-sharing
test-sharing: ## checkd's cluster: 400 simulations, 37,000 checks, the time to all tables, mon's alert scripts (as root)
	@test/install.sh mon
	@test -e /usr/lib/sendmail || test/install.sh exim4-daemon-light
	$(GO) test -v -run 'TestSimulation|TestLargeCluster' ./internal/checkd/cluster/core -seeds 400
	$(GO) test -bench . -benchtime 50x ./internal/checkd/cluster ./internal/checkd/alert

.PHONY: sim
sim: ## the protocol attacked in virtual time: SEEDS worlds of each profile, and in the end a table of all that failed
	GOGC=2000 $(GO) test -tags sim -v ./membership -run '^(TestSimulation|TestSlowMachines|TestStallInAChange)$$' -sim.seeds $(SEEDS) -timeout 0

# All that docs/performance.md gives figures of, on a machine that does nothing
# else: one after another, so not with -j.
.PHONY: bench
bench: bench-go bench-wire bench-convergence bench-memory bench-failover bench-idle bench-gray bench-peers bench-threads bench-observer bench-bulk bench-checks bench-checkd compare ## all that follows but bench-busy, one after another, which takes hours (KERNEL=6.1|6.12)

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
	$(GO) test -count=1 -run '^TestConvergence$$' -v ./internal/syncd/engine

.PHONY: bench-memory
bench-memory: ## resident memory of the mirror, of one million connections and of MILLIONS=10
	CONNTABLE_MILLIONS=$(MILLIONS) $(GO) test -count=1 -timeout 1h -run '^TestMemory$$' -v ./conntable

# A measurement in a guest whose clock counts instructions. A guest has none of
# the caller's environment: what a test is switched on by goes by --env.
MEASURE = SARU_LAB_ACCEL=icount $(GO) test -count=1 -timeout 1h -v -exec '$(CURDIR)/bin/lab run --smp 1 --kernel $(KERNEL) --timeout 1h

.PHONY: bench-threads
bench-threads: deps build kmod ## syncd on each source beside the kernel's own sync threads, in a guest (KERNEL=6.1|6.12)
	bin/lab fetch --kernel $(KERNEL)
	$(MEASURE) --env SARU_MEASURE=1 --env SYNCD_TEST_BINARY=$(CURDIR)/bin/syncd --' -run '^TestMeasureRate$$' ./internal/syncd

.PHONY: bench-observer
bench-observer: deps build ## what syncd's BPF programs add to a packet, and the time of a dump, in a guest (KERNEL=6.1|7)
	bin/lab fetch --kernel $(KERNEL)
	$(MEASURE) --append ip_vs.conn_tab_bits=16 --env SARU_MEASURE=1 --' -run '^TestMeasureObserver$$' ./ipvs/observer

.PHONY: bench-bulk
bench-bulk: deps build ## how fast a kernel takes BULK=300000 connections, its table of 2^12 and of 2^20 buckets, in guests (KERNEL=6.1|7)
	bin/lab fetch --kernel $(KERNEL)
	$(MEASURE) --append ip_vs.conn_tab_bits=12 --env IPVS_BULK=$(BULK) --' -run '^TestBulk$$' ./ipvs
	$(MEASURE) --append ip_vs.conn_tab_bits=20 --env IPVS_BULK=$(BULK) --' -run '^TestBulk$$' ./ipvs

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

.PHONY: bench-busy
bench-busy: deps build ## on loaded processors no director is taken for dead or found at fault (DURATION=1h, SPINNERS=two a processor, LEASE=300ms|auto)
	$(GO) run ./test/measure/failover/cmd/failover -busy $(DURATION) -lease $(LEASE) $(if $(SPINNERS),-spinners $(SPINNERS))

.PHONY: bench-idle
bench-idle: deps build ## processor time of an idle director of three, with a fixed lease and an automatic one, beside keepalived
	$(GO) run ./test/measure/failover/cmd/failover -idle 30s

.PHONY: bench-gray
bench-gray: deps build ## seconds until a director at fault has no share, and until it is back; with IPVS in a guest (KERNEL=6.1|7)
	$(GO) test -count=1 -v -run '^TestGrayFailures$$' ./cmd/saru
	bin/lab fetch --kernel $(KERNEL)
	$(MEASURE) --env SARU_MEASURE=1 --' -run '^TestGrayFailuresOfIPVS$$' ./cmd/saru

.PHONY: bench-peers
bench-peers: deps ## syncd beside conntrackd, 20,000 flows a second and as many as there can be, as root
	$(GO) run ./test/measure/versus/cmd/versus
	$(GO) run ./test/measure/versus/cmd/versus -rate 0

.PHONY: compare
compare: deps build kmod ## the kernel's sync threads, syncd's tap, the module and BPF, side by side (KERNEL=6.1|6.12, CLOCK=virtual|real)
	$(GO) build -o bin/ ./test/measure/compare/cmd/compare
	bin/compare --host --clock $(CLOCK) --kernel $(KERNEL) --out $(CURDIR)/$(OUT)/compare-$(KERNEL)

# packaging/dist/files lists what is installed and packed.
INSTALL = DESTDIR='$(DESTDIR)' PREFIX='$(PREFIX)' SYSCONFDIR='$(SYSCONFDIR)' BIN='$(BIN)' NATIVE='$(BIN)' packaging/dist/install.sh

.PHONY: install
install: $(filter build,$(MAKECMDGOALS)) ## what "make build" made, units, scripts, documents; starts nothing (DESTDIR, PREFIX, SYSCONFDIR)
	@$(INSTALL)

.PHONY: uninstall
uninstall: ## remove what "make install" put there; configurations and keys stay
	@$(INSTALL) -u

programs-%: toolchain
	GOARCH=$* $(GO) build -ldflags '-s -X main.version=$(VERSION)' -o bin/$*/ ./cmd/...
	@packaging/dist/licences.sh $(GO) >bin/$*/THIRD-PARTY

.PHONY: deb rpm tar
deb: module-deb ## Debian packages of the daemons and of the module, in out/dist (ARCH=amd64|arm64)
rpm: ## an rpm of the daemons, in out/dist; needs rpmbuild (ARCH)
tar: ## a tarball for /usr/local, in out/dist (ARCH)
deb rpm tar: programs-$(ARCH) programs-$(NATIVE)
	DIST='$(DIST)' BIN=bin/$(ARCH) NATIVE=bin/$(NATIVE) packaging/dist/package.sh $@ $(ARCH) $(VERSION)

.PHONY: module-deb
module-deb:
	kmod/deb.sh '$(DIST)'

.PHONY: dist
dist: ## all three for amd64 and arm64, and SHA256SUMS
	$(MAKE) deb rpm tar ARCH=amd64
	$(MAKE) deb rpm tar ARCH=arm64
	cd '$(DIST)' && sha256sum *.deb *.rpm *.tar.gz >SHA256SUMS

# Minimal Debian roots, below .cache. The -lvs one has the programs that saru replaces.
root-bookworm-lvs: IN_ROOT = keepalived heartbeat ldirectord net-tools
root-%:
	@test/install.sh mmdebstrap
	test/debian-root.sh $* $(IN_ROOT)

.PHONY: test-packages test-guides
test-packages test-guides: SHORT =
test-packages: root-bookworm root-trixie ## all packages, lintian, and install to purge on Debian 12 and 13, as root
	@test/install.sh lintian rpm file
	rm -rf out/$@ && $(MAKE) dist DIST=out/$@ LEVEL=1
	@$(SUITE) -target $@ $(TESTS)

# Guides share guests: killed directors must leave a kernel in which the next ones work.
test-guides: PACKAGES += openssh-client
test-guides: LAB_TIMEOUT = 2h
test-guides: deps build try-programs root-bookworm root-bookworm-lvs fetch-$(KERNEL) ## "make try", and the commands of the README and the guides in a guest (ONLY=TestName)
	rm -rf out/$@ && $(MAKE) deb DIST=out/$@ LEVEL=0
	$(GO) test -count=1 -run '^TestInstallForGuides$$' ./test/firsthour
	@$(SUITE) -target $@ -kernels $(KERNEL) $(TESTS)

.PHONY: clean
clean: ## remove what was built, and the lab's output; keep .cache
	rm -rf bin out
