module github.com/aiondb/aiondb-ha/logstore/walstore

go 1.26

require github.com/aiondb/aiondb-ha v0.0.0-20261226202652-13362d9f74d6
