module github.com/aiondb/aiondb-ha/logstore/boltstore

go 1.26

require github.com/aiondb/aiondb-ha v0.0.0-20261231102145-51a48549a443
