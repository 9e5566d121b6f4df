module github.com/aiondb/aiondb-ha/logstore/walstore

go 1.26

require github.com/aiondb/aiondb-ha v0.0.0-20261225085634-c28ca43c4f3a
