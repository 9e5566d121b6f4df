PATRONI ?= patroni

.PHONY: bench-patroni
bench-patroni: build ## compare failovers, errors and pgbench with Patroni 4 and etcd; needs HAProxy and half an hour
	@dir=$$(mktemp -d) && trap 'rm -rf $$dir' EXIT && git archive $(OLD) | tar -x -C $$dir && \
		CGO_ENABLED=0 $(GO) -C $$dir build ./cmd/aiondb-ha && \
		GOWORK=off $(GO) -C bench run ./patroni -patroni $(PATRONI) -etcd $(ETCD) -release $$dir/aiondb-ha $(BENCHFLAGS)
