package main

import "testing"

func TestNotation(t *testing.T) {
	postgres, other := notation("PostgreSQL 18.6 with aiondb_guard"), notation("")
	for got, want := range map[string]string{
		postgres.lsn(0x1_01826BD8): "1/1826BD8", other.lsn(300): "300", other.lag(20480): "20480",
		postgres.lag(0): "0B", postgres.lag(10239): "10239B", postgres.lag(10240): "10kB", postgres.lag(16 << 20): "16MB",
		postgres.lag(1 << 60): "1048576TB",
	} {
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
