package localcluster

import "testing"

func TestTransactionsInsertIntoAnotherTableOfAionDB(t *testing.T) {
	for _, key := range []string{sharedPrefix + "1", "bystander", ""} {
		if tableOf(key) == tableOf(oncePrefix+"1") {
			t.Errorf("a transaction adds %q to the table of the single INSERTs", key)
		}
	}
}
