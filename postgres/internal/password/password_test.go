package password

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

var first, second = protocol.NewSecret("first"), protocol.NewSecret("second")

func TestHistory(t *testing.T) {
	var h history
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	for i, password := range []protocol.Secret{first, first, {}, second, second} {
		h.note(password, at(int64(10*i)), at(int64(10*i+1)))
	}
	both, last := []protocol.Secret{second, first}, []protocol.Secret{second}
	if got := h.revoked(both); len(got) != 1 || !got[0].from.Equal(at(10)) || !got[0].to.Equal(at(31)) {
		t.Errorf("the unknown password has the periods %v", got)
	}
	if h.forget(last, at(100)); len(h.revoked(last)) != 2 {
		t.Error("a period is forgotten while a login from it can still succeed")
	}
	h.forget(both, at(9000))
	if got := h.revoked(last); len(got) != 1 || !got[0].from.IsZero() || !got[0].to.Equal(at(21)) {
		t.Errorf("after a long rotation, the first password has the periods %v", got)
	}
	if h.forget(nil, at(9000)); !h.current().Equal(second) {
		t.Error("the present password is forgotten")
	}
}

func FuzzIdentify(f *testing.F) {
	stored, err := newVerifier(second)
	if err != nil || !identify(stored, []protocol.Secret{first, second}).Equal(second) {
		f.Fatalf("%s is not recognized: %v", stored, err)
	}
	for _, seed := range []string{stored, "", "md5abc", "SCRAM-SHA-256$2000000000:AA==$:", "SCRAM-SHA-256$1:?$"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, stored string) {
		if identify(stored, []protocol.Secret{first}).Len() > 0 {
			t.Errorf("%q passes for the password", stored)
		}
	})
}
