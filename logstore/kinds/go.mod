module github.com/aiondb/aiondb-ha/logstore/kinds

go 1.26

require github.com/aiondb/aiondb-ha v0.1.0
