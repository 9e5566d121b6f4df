package transport

import (
	"context"
	"io"
	"strings"
	"sync"
	"testing"
)

func TestNotices(t *testing.T) {
	receiver, sender := open(t, identity(t, "one"), nil), open(t, identity(t, "one"), nil)
	addrs := []string{receiver.Addr().String()}
	var notices Notices
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	running.Go(func() { notices.Receive(ctx, receiver) })
	eventually(t, "the beginning of a long notice arrives", func() bool {
		SendNotice(ctx, sender, addrs, Notice{Node: 2, Cause: strings.Repeat("<", maxNoticeLen)})
		return len(notices.All()[2].Cause) == maxNoticeText
	})
	SendNotice(ctx, open(t, identity(t, "other"), nil), addrs, Notice{Node: 3})
	for _, text := range []string{"nonsense", `{"node":4,"cause":"` + strings.Repeat("a", maxNoticeLen) + `"}`} {
		conn, err := sender.Dial(ctx, addrs[0], alpnNotice)
		if err != nil {
			t.Fatal(err)
		}
		io.WriteString(conn, text)
		io.Copy(io.Discard, conn)
		conn.Close()
	}
	if all := notices.All(); len(all) != 1 {
		t.Errorf("a malformed notice, or one without the secret, was kept: %v", all)
	}
}
