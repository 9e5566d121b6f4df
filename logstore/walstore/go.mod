module github.com/aiondb/aiondb-ha/logstore/walstore

go 1.26

require github.com/aiondb/aiondb-ha v0.0.0-20261226061417-bc993f3761df
