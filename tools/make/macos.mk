# The packages whose behavior or tests depend on the system: through files of their own, the user of an API request,
# the path of a socket, /proc, or the addresses of loopback. PACKAGES=work tests all.
SYSTEM_PACKAGES := ./aiondb ./api ./cmd/... ./fencing/... \
	$(addprefix ./postgres/,guard internal/files internal/process internal/stream) \
	$(addprefix ./internal/,clock daemon engines httpapi/... pgwire proxy transport) \
	$(addprefix ./internal/lab/,e2e freeport localcluster playground torture)

.PHONY: test-as-macos
test-as-macos: PACKAGES = $(SYSTEM_PACKAGES)
test-as-macos: ## on Linux, run the demo and the quick tests that depend on the system with the files that macOS gets
	@GO="$(GO)" tools/as-macos $(GO) run ./cmd/aiondb-ha demo --once --profile calm
	@GO="$(GO)" tools/as-macos $(MAKE) -s test RACE= PACKAGES="$(PACKAGES)"
