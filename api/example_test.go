package api_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http/httptest"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
)

func ExampleClient() {
	node := httptest.NewServer(handler(fakenode.New())) // in place of a real node
	defer node.Close()

	client, err := api.NewClient(api.Config{Addresses: []string{node.URL}, Timeout: 2 * time.Second})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ctx := context.Background()

	status, err := client.Status(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("node %s is primary, epoch %d\n", status.Primary, status.Epoch)

	// Take a lock: revision 0 means that the key must not exist yet.
	_, err = client.Put(ctx, "locks/backup", []byte("host-1"), api.IfRevision(0))
	var answer *api.Error
	switch {
	case err == nil:
		fmt.Println("host-1 has the lock")
	case errors.As(err, &answer) && answer.Code == api.CodeRevision:
		fmt.Println("another host has the lock")
	case errors.Is(err, api.ErrOutcomeUnknown):
		fmt.Println("read the key to see whether host-1 has the lock")
	default:
		log.Fatal(err)
	}
	// Output:
	// node 1 is primary, epoch 7
	// host-1 has the lock
}

func ExampleClient_Follow() {
	node := httptest.NewServer(handler(fakenode.New())) // in place of a real node
	defer node.Close()
	client, err := api.NewClient(api.Config{Addresses: []string{node.URL}})
	if err != nil {
		log.Fatal(err)
	}
	for event, err := range client.Follow(context.Background(), 0) {
		if err != nil {
			log.Print(err) // continuing reconnects
			continue
		}
		fmt.Println(event.Event)
		if event.Event == "PromotionComplete" {
			break
		}
	}
	// Output:
	// PrimaryLost
	// ElectionWon
	// PromotionComplete
}

// Read the keys of an application, and then follow their changes without a gap.
func ExampleClient_Watch() {
	node := httptest.NewServer(handler(fakenode.New())) // in place of a real node
	defer node.Close()
	client, err := api.NewClient(api.Config{Addresses: []string{node.URL}}) // give the addresses of all nodes
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	settings := map[string]string{}
	list, err := client.List(ctx, "app/")
	if err != nil {
		log.Fatal(err)
	}
	for _, entry := range list.Entries {
		settings[string(entry.Key)] = string(entry.Value)
	}

	if _, err := client.Put(ctx, "app/color", []byte("green")); err != nil {
		log.Fatal(err)
	}
	for update, err := range client.Watch(ctx, "app/", api.From(list.Index+1)) {
		if answer := (*api.Error)(nil); errors.As(err, &answer) && answer.Code == api.CodeCompacted {
			log.Fatal("updates were missed: read the keys again")
		}
		if err != nil {
			log.Print(err) // continuing tries again
			continue
		}
		settings[string(update.Key)] = string(update.Value)
		fmt.Println(settings)
		break
	}
	// Output:
	// map[app/color:green]
}
