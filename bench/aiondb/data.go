package main

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

const (
	// fillRows is the number of rows that a statement inserts.
	fillRows = 1000
	// dimensions is the length of a vector.
	dimensions = 32
)

// dataset is the content of a database. Its statements are separated by "; ".
type dataset struct {
	name string
	fill string
	// first is what a client runs to see that a server has the data and accepts writes.
	first string
}

// rowData returns a table of rows with a primary key.
func rowData(count int) dataset {
	var fill strings.Builder
	fill.WriteString("CREATE TABLE events (n INT); CREATE TABLE visits (n INT); " +
		"CREATE TABLE orders (n INT PRIMARY KEY); CREATE TABLE bench (id INT PRIMARY KEY, n INT, filler TEXT)")
	for id := 0; id < count; id += fillRows {
		fmt.Fprintf(&fill, "; INSERT INTO bench SELECT g, 0, repeat('x', %d) FROM generate_series(%d, %d) g", rowBytes,
			id, min(id+fillRows, count)-1)
	}
	return dataset{fmt.Sprintf("%d MB of rows", count*rowBytes/1e6), fill.String(), write}
}

// vectorData returns a table of random vectors with an HNSW index.
func vectorData(count int) dataset {
	random := rand.New(rand.NewPCG(1, 2))
	vector := func() string {
		parts := make([]string, dimensions)
		for i := range parts {
			parts[i] = fmt.Sprintf("%.3f", random.Float32())
		}
		return "'[" + strings.Join(parts, ",") + "]'"
	}
	var fill strings.Builder
	fmt.Fprintf(&fill, "CREATE TABLE points (id INT, v VECTOR(%d)); CREATE INDEX nn ON points USING hnsw (v)", dimensions)
	for id := range count {
		separator := ","
		if id%(fillRows/10) == 0 {
			separator = "; INSERT INTO points (id, v) VALUES"
		}
		fmt.Fprintf(&fill, "%s (%d, %s)", separator, id, vector())
	}
	return dataset{fmt.Sprintf("an HNSW index of %d vectors of %d dimensions", count, dimensions), fill.String(),
		"SELECT id FROM points ORDER BY l2_distance(v, " + vector() + ") LIMIT 5; " +
			"INSERT INTO points (id, v) VALUES (-1, " + vector() + ")"}
}
