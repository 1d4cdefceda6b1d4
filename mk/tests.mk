# The tests that take too long for "make test-full", or need more software. docs/internals/testing.md
# describes them.

SEEDS       ?= 1000
FUZZTIME    ?= 10s

# All tests run on KERNELS, and the core also on CORE_KERNELS. Setting KERNELS alone leaves
# out the others.
ifeq ($(origin KERNELS),undefined)
CORE_KERNELS ?= 5.10 6.12 6.18
test-release: KERNELS = 7
test-release: CORE_KERNELS = 5.10
kmod-test: KERNELS = $(MODULE_KERNELS)
endif
KERNELS ?= 6.1 7

# Each of these runs the tests that name it with need.Target, on KERNELS or on one KERNEL.
PARTS_ON_KERNELS    := bound kmod-test
PARTS_ON_ONE_KERNEL := test-guides test-checks test-ambient test-machines

test-release test-long test-all $(PARTS_ON_KERNELS) $(PARTS_ON_ONE_KERNEL): LAB_TIMEOUT = 2h

##@ Longer tests

.PHONY: test-release test-long
test-release: ## beyond test-full: each test once, the oldest and newest kernel, samples of race, fuzz, sim and chaos; resumes (PLAN=1 estimates the hours)
test-long: ## all that "make test-full" leaves out, on all kernels and on Debian 12 and 13; takes hours, and resumes (SHARD=1/4, RESUME=0, TESTS, ONLY)
test-release test-long: suite
	@$(SUITE) -kernels '$(KERNELS)' -core-kernels '$(CORE_KERNELS)' -record .cache/passed -resume=$(or $(RESUME),1) $(TESTS)

# The following targets keep no record, and include what "make test-full" runs of their tests.
.PHONY: test-all $(PARTS_ON_KERNELS) $(PARTS_ON_ONE_KERNEL)
test-all: suite ## all that TESTS and ONLY choose, short or long, with guests on one KERNEL (TESTS=./test/suites/realipvs, ONLY=NAT)
	@$(SUITE) -kernels $(KERNEL) $(TESTS)

$(PARTS_ON_KERNELS): suite
	@$(SUITE) -kernels '$(KERNELS)' $(TESTS)

$(PARTS_ON_ONE_KERNEL): suite
	@$(SUITE) -kernels $(KERNEL) $(TESTS)

test-guides: ## "make try", the upgrades, and the commands of the README and the guides, as root (ONLY)
test-checks: ## each type of health check against its server from Debian, as root
bound: ## the lease's bound by packet captures, natively and in guests, as root (KERNELS)

test-ambient: ## events around a healthy pair, under saru and keepalived, as root; fails where saru does more harm (EVENTS=200, KINDS, MODE, FIRST, LIST, PARALLEL, BIN)
test-ambient: V = 1
test-ambient: override ARGS += -ambient.events $(or $(EVENTS),200) $(if $(KINDS),-ambient.kinds $(KINDS)) $(if $(MODE),-ambient.mode $(MODE)) $(if $(FIRST),-ambient.first $(FIRST)) \
        $(if $(LIST),-ambient.list $(LIST)) $(if $(PARALLEL),-ambient.parallel $(PARALLEL)) $(if $(BIN),-ambient.bin $(abspath $(BIN)))

test-machines: ## two whole Debian machines in QEMU through reboots, pauses, a snapshot and an upgrade, as root (KINDS, SLOW)
test-machines: V = 1
test-machines: override ARGS += -machines.out $(abspath $(OUT))/machines $(if $(KINDS),-machines.kinds $(KINDS)) $(if $(SLOW),-machines.slow $(SLOW))

.PHONY: sim
sim: ## the protocol attacked in virtual time: SEEDS worlds of each profile, and in the end a table of all that failed
	GOGC=2000 $(GO) test -tags sim -v ./membership -run '^(TestSimulation|TestSlowMachines|TestOneDirectorsTroubleCostsOnlyItsOwnClients|TestSlowMomentClosesNoHolder|TestStallDuringDivisionChangeCostsOthersNoBucket)$$' -sim.seeds $(SEEDS) -timeout 0
	SEEDS=$(SEEDS) GOGC=2000 $(GO) test -count=1 ./membership -run '^TestClusterWorksWithReleasedNodes$$' -timeout 0
	GOGC=2000 $(GO) test ./membership -run '^TestRandomHistoriesLeaveTheShareWithTheNewestPrimary$$' -database.seeds $(SEEDS) -timeout 0
	GOGC=2000 $(GO) test ./internal/saru/fitness/proberules -run '^TestRandomFailuresAlwaysLeaveOneDirectorServing$$' -seeds $(SEEDS) -timeout 0

# SEEDS counts only if it is given: its default is that of the simulation.
CHAOS = -variant $(or $(VARIANT),both) -first $(or $(FIRST),1) $(if $(filter file,$(origin SEEDS)),,-seeds $(SEEDS)) \
        $(if $(HOSTS),-hosts $(HOSTS)) $(if $(LIST),-list $(LIST)) -parallel $(or $(PARALLEL),0) -bin $(or $(BIN),bin) -kernel $(KERNEL) \
        $(if $(KINDS),-kinds $(KINDS)) -out $(OUT)/chaos $(if $(V),-v) $(if $(PLAN),-plan)

# A soak is one long seed, on the hosts and with the settings that most operators have.
soak: CHAOS += -soak $(or $(DURATION),2h) -v $(if $(LIST),,-seeds 1) $(if $(HOSTS),,-hosts plain)
soak: export SARU_TEST_FAST_PATH = $(or $(FAST_PATH),off)

.PHONY: chaos soak
chaos: ## all daemons under random events, judged from outside, as root (VARIANT=native|guest, SEEDS, FIRST, LIST, PARALLEL, KINDS, HOSTS, BACKEND, FAST_PATH, BIN, PLAN=1)
soak: ## a random event each minute for DURATION=2h, after which memory, descriptors, goroutines and kernel objects must not have grown
chaos soak: $(if $(PLAN),,deps $(if $(BIN),,build))
	@$(GO) build -o bin/ ./test/cmd/chaos
	bin/chaos $(strip $(CHAOS))

.PHONY: fuzz
fuzz: ## every fuzz target for FUZZTIME=10s, one after another; ends with what failed and its input
	$(GO) run ./test/cmd/fuzz -time $(FUZZTIME)
