package proxy

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// The server prepares each password when it stores it, so a login succeeds only if the proxy does the same.
func TestPasswordsArePreparedLikePostgreSQL(t *testing.T) {
	r := newRig(t)
	const unassigned = "\U0001F511" // in Unicode 3.2, so SASLprep refuses the whole password
	passwords := []string{"5\u00b5m", "10m\u00b2", "it\u00b4s", "\uff21\uff22", "soft\u00adhyphen", "a\u1806b", "a\u200bb",
		"\u00ad", "tab\t\u00b5", "e\u0341", "\u05d0\u00b2", "\u05d0\u00b2\u05d0", "\u2135\u00b2", "\u1d2c",
		unassigned + "\u00a0e\u0301", unassigned + strings.Repeat("\u00a0", 40), strings.Repeat("\u00b5", 32),
		unassigned + strings.Repeat("\u00a0", 30), strings.Repeat("x", 63), strings.Repeat("x", 65)}
	random, alphabet := rand.New(rand.NewPCG(56, 4)), []rune(strings.Join(passwords[:15], ""))
	for range 10 {
		pick := func() rune { return alphabet[random.IntN(len(alphabet))] }
		passwords = append(passwords, string([]rune{pick(), pick(), pick(), pick()}))
	}
	admin, role := r.direct(), fmt.Sprint("p", names.Add(1))
	admin.must("create role " + role + " login")
	for _, password := range passwords {
		admin.must("alter role " + role + " password '" + password + "'")
		if c, err := dial(t, r.address, role, password, ""); err != nil {
			t.Errorf("%+q: %v", password, err)
		} else {
			c.Conn().Close()
		}
	}
	admin.must("set password_encryption = md5; drop role if exists old; create role old login password '5\u00b5m'")
	_, err := dial(t, r.address, "old", "5\u00b5m", "")
	check(t, err)
}
