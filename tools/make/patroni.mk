PATRONI ?= patroni

.PHONY: bench-patroni
bench-patroni: build ## compare failovers and pgbench with Patroni 4 and etcd; needs HAProxy, takes about ten minutes
	cd bench && GOWORK=off $(GO) run ./patroni -patroni $(PATRONI) -etcd $(ETCD) $(BENCHFLAGS)
