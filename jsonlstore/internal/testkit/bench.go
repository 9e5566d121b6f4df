package testkit

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// benchPayload returns a payload of n bytes.
func benchPayload(kind string, n int) []byte {
	rng := rand.New(rand.NewPCG(1, uint64(n)))
	words := strings.Fields("the quick brown fox jumps over 13 lazy dogs, while nobody \"watches\" him")
	text := func(n int) string {
		var b strings.Builder
		for b.Len() < n {
			b.WriteString(words[rng.IntN(len(words))])
			b.WriteByte(" \n"[rng.IntN(10)/9])
		}
		return b.String()[:n]
	}
	switch kind {
	case "kvwrite": // AionDB
		value := make([]string, (n-50)*2/7)
		for i := range value {
			value[i] = fmt.Sprint(byte(rng.Uint32()))
		}
		return fmt.Appendf(nil, `{"KvWrite":{"key":[107,101,121],"value":[%s]}}`, strings.Join(value, ","))
	case "text":
		return []byte(text(n))
	case "utf8":
		return []byte(strings.Repeat("数据库 ", n/10+1)[:n/10*10])
	case "jsonstring":
		b, _ := json.Marshal(map[string]string{"op": "set", "key": "some/key", "value": text(max(1, n-50))})
		return b
	case "json": // as many small values as fit
		type item struct {
			Name  string  `json:"name"`
			Count int     `json:"count"`
			Price float64 `json:"price"`
			Done  bool    `json:"done"`
		}
		items := []item{}
		for range max(1, n/55) {
			items = append(items, item{words[rng.IntN(len(words))], rng.IntN(10_000), float64(rng.IntN(1000)) / 8,
				rng.IntN(2) == 0})
		}
		b, _ := json.Marshal(items)
		return b
	case "msgpack": // like Consul's: a type byte, then mostly text with lengths in between
		b := append([]byte{1, 0x83}, text(n-2)...)
		for i := 10; i < len(b); i += 40 {
			b[i] = 0xa0 | byte(i)&0x1f
		}
		return b
	}
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return b
}

var benchKinds = []string{"kvwrite", "binary", "text", "utf8", "jsonstring", "json", "msgpack"}

func BenchLines(b *testing.B, f func(b *testing.B, l *raft.Log)) {
	for _, size := range []int{100, 1 << 10, 64 << 10} {
		for _, kind := range benchKinds {
			data := benchPayload(kind, size)
			b.Run(fmt.Sprintf("%s/%d", kind, size), func(b *testing.B) {
				b.SetBytes(int64(len(data)))
				f(b, &raft.Log{Index: 123_456, Term: 7, Data: data, AppendedAt: time.Unix(1_700_000_000, 123_456_789)})
			})
		}
	}
}
