module github.com/aiondb/aiondb-ha/logstore/kinds

go 1.27

require github.com/aiondb/aiondb-ha v0.0.0-20270107214459-434a62d87ed8
