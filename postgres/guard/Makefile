# Builds aiondb_guard for the installed major version of PostgreSQL. It needs the server's headers, for
# example from the package postgresql-server-dev-15.
#
#	make && sudo make install

PG_CONFIG ?= pg_config
NUMBER := $(shell sed -n 's/^.define PG_VERSION_NUM //p' "$$($(PG_CONFIG) --includedir-server)/pg_config.h")

MODULE_big := aiondb_guard-$(shell expr $(NUMBER) / 10000)
OBJS := aiondb_guard.o
override with_llvm := no

PGXS := $(shell $(PG_CONFIG) --pgxs)
include $(PGXS)

$(OBJS): session.h

# Nodes of earlier releases know only the name with the minor version.
.PHONY: install-former-name
install: install-former-name
install-former-name: install-lib
	ln -f '$(DESTDIR)$(pkglibdir)/$(shlib)' '$(DESTDIR)$(pkglibdir)/aiondb_guard-$(NUMBER).so'
