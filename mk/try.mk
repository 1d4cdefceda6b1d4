# The first thing that a new user runs. test/try has the program.

##@ Try

.PHONY: try try-programs
try: try-programs ## cut one of three directors under 100 connections; see the gap and who survives (as root)
	@bin/try

try-programs: toolchain
	$(GO) build -ldflags '-X main.version=$(VERSION)' -o bin/ ./cmd/... ./test/try
