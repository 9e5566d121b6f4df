module github.com/aiondb/aiondb-ha/logstore/walstore

go 1.27

require github.com/aiondb/aiondb-ha v0.0.0-20270108223006-d7a9df2a3077
