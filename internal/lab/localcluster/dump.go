package localcluster

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/demodb"
	"github.com/aiondb/aiondb-ha/protocol"
)

// maxDumpLine limits a line of a dump, in bytes.
const maxDumpLine = 1 << 20

// Write writes a key to the database of a node, which must be the primary.
func (c *Cluster) Write(ctx context.Context, id protocol.NodeID, key, value string) error {
	url := "http://" + c.Node(id).DataAddr() + databasePath + key
	req, err := http.NewRequestWithContext(ctx, http.MethodPut, url, strings.NewReader(value))
	if err != nil {
		return err
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return refusalOf(resp)
}

// refusalOf returns the error in an answer; nil if there is none.
func refusalOf(resp *http.Response) error {
	if resp.StatusCode == http.StatusOK {
		return nil
	}
	refused := &api.Error{Status: resp.StatusCode, Message: resp.Status}
	_ = json.NewDecoder(io.LimitReader(resp.Body, maxAnswerLen)).Decode(refused)
	return refused
}

// Dump returns the data of the database on a node, which must be the primary.
// Writes that are under way may be missing.
func (c *Cluster) Dump(ctx context.Context, id protocol.NodeID) (map[string]string, error) {
	return c.dump(ctx, id, "")
}

// DumpStale returns the committed data that a node has, whatever its role.
func (c *Cluster) DumpStale(ctx context.Context, id protocol.NodeID) (map[string]string, error) {
	return c.dump(ctx, id, "&stale=true")
}

// DumpPrimary returns the data of whichever node is primary in an epoch above
// after, and the status of that node.
func (c *Cluster) DumpPrimary(ctx context.Context, after protocol.Epoch) (map[string]string, Status, error) {
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for {
		primary, err := c.WaitPrimary(ctx, after)
		if err != nil {
			return nil, primary, err
		}
		data, err := c.Dump(ctx, primary.NodeID)
		var refused *api.Error
		if !errors.As(err, &refused) || ctx.Err() != nil {
			return data, primary, err
		}
		<-tick.C // the primary is changing
	}
}

func (c *Cluster) dump(ctx context.Context, id protocol.NodeID, params string) (map[string]string, error) {
	data := map[string]string{}
	for from, until := uint64(1), uint64(math.MaxUint64); from <= until; {
		next, commit, err := c.dumpPage(ctx, id, from, params, data)
		if err != nil {
			return nil, fmt.Errorf("read the data of node %d: %w", id, err)
		}
		if next <= from {
			break // an empty page is the end
		}
		from, until = next, min(until, commit)
	}
	return data, nil
}

// dumpPage adds a page of the log of a node to data. It returns where the next page
// begins (at from if this one is empty), and how far the log reached.
func (c *Cluster) dumpPage(ctx context.Context, id protocol.NodeID, from uint64, params string,
	data map[string]string) (next, commit uint64, err error) {
	url := fmt.Sprintf("http://%s/v1/data?from=%d%s", c.Node(id).DataAddr(), from, params)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, 0, err
	}
	if c.token.Len() > 0 {
		req.Header.Set("Authorization", "Bearer "+string(c.token.Bytes()))
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return 0, 0, err
	}
	defer resp.Body.Close()
	if err := refusalOf(resp); err != nil {
		return 0, 0, err
	}
	lines := bufio.NewScanner(resp.Body)
	lines.Buffer(nil, maxDumpLine)
	for lines.Scan() {
		var item struct {
			LSN     uint64 `json:"lsn"`
			Key     string `json:"key"`
			Value   string `json:"value"`
			Deleted bool   `json:"deleted"`
		}
		if err := json.Unmarshal(lines.Bytes(), &item); err != nil {
			return 0, 0, fmt.Errorf("after LSN %d: %w", next, err)
		}
		data[item.Key] = item.Value
		if item.Deleted {
			delete(data, item.Key)
		}
		next = item.LSN + 1
	}
	commit, _ = strconv.ParseUint(resp.Header.Get(demodb.HeaderCommit), 10, 64) // absent: this page is all
	return next, commit, lines.Err()
}
