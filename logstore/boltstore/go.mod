module github.com/aiondb/aiondb-ha/logstore/boltstore

go 1.26

require github.com/aiondb/aiondb-ha v0.0.0-20261230034013-646a281d0553
