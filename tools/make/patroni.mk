PATRONI ?= patroni

.PHONY: bench-patroni
bench-patroni: build ## compare failovers, errors and pgbench with Patroni 4 and etcd; needs HAProxy and 15 minutes
	cd bench && GOWORK=off $(GO) run ./patroni -patroni $(PATRONI) -etcd $(ETCD) $(BENCHFLAGS)
