module github.com/aiondb/aiondb-ha/logstore/boltstore

go 1.27

require github.com/aiondb/aiondb-ha v0.0.0-20270101020425-ded61a2b6065
