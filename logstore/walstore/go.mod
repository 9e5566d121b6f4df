module github.com/aiondb/aiondb-ha/logstore/walstore

go 1.26

require github.com/aiondb/aiondb-ha v0.0.0-20261229100921-47c5f4f37318
