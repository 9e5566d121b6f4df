# `make help` prints each target that has a comment after "##", in these groups. A target that no group names
# appears under "Other". A target without such a comment is a part of another one, or a short form of it.
define HELP_GROUPS
Start here: demo build test check lib
Check the source: format vet lint tidy pin left-out check-results clean
Test one part: test-long test-as-macos test-c test-rust test-dashboard test-searches test-releases slow-tests upgrade-test machines-test aiondb-test
Search for faults: torture mutants fuzz sim-day sim-distance sim-liveness sim-operator sim-pairs attach-test crash-images store-agreement flap-test distance-test flood rust-demo
Test PostgreSQL: postgres-all postgres-versions postgres-minors postgres-test postgres-adoptions postgres-consumers postgres-regress postgres-large postgres-major postgres-life postgres-incidents postgres-proxy postgres-reads
Measure: failover-times balancer-gap backup-times watch-test rust-limits bench-code
Compare: bench bench-aiondb bench-postgres bench-patroni bench-etcd bench-release bench-postgres-release
Release: prove release image picture
endef

.PHONY: help
help: export HELP_GROUPS := $(HELP_GROUPS)
help:
	@awk -F ':.*## ' ' \
		function show(name) { printf "  make %-22s %s\n", name, text[name]; delete text[name] } \
		/^[a-z-]+:.*## / { text[$$1] = $$2; order[++targets] = $$1 } \
		END { \
			groups = split(ENVIRON["HELP_GROUPS"], group, "\n"); \
			for (g = 1; g <= groups; g++) { \
				split(group[g], part, ": "); \
				printf "%s%s:\n", (g > 1 ? "\n" : ""), part[1]; \
				count = split(part[2], names, " "); \
				for (i = 1; i <= count; i++) show(names[i]); \
			} \
			for (i = 1; i <= targets; i++) if (order[i] in text) { if (!other++) print "\nOther:"; show(order[i]) } \
		}' $(MAKEFILE_LIST)
