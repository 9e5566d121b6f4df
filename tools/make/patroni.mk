PATRONI ?= patroni

.PHONY: bench-patroni
bench-patroni: build ## compare failovers, errors and pgbench with Patroni and etcd; needs HAProxy and half an hour
	GOWORK=off $(GO) -C bench run ./patroni -patroni $(PATRONI) -etcd $(ETCD) $(BENCHFLAGS)
