package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"slices"
)

// plain is an HTTP/1.1 client as any language has one: a request for each call, on connections that stay open.
type plain struct {
	url string
	*http.Transport
}

func newPlain(url string) plain {
	return plain{url, &http.Transport{MaxIdleConnsPerHost: slices.Max(clientCounts)}}
}

// do makes a request, and checks that the answer has the status 200 and contains want.
func (p plain) do(ctx context.Context, method, path string, body []byte, want string) error {
	request, err := http.NewRequestWithContext(ctx, method, p.url+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	response, err := p.RoundTrip(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	answer, err := io.ReadAll(response.Body)
	if err == nil && (response.StatusCode != http.StatusOK || !bytes.Contains(answer, []byte(want))) {
		err = fmt.Errorf("%s %s: %s: %s", method, request.URL, response.Status, answer)
	}
	return err
}

// oursPlain uses the HTTP API of aiondb-ha.
type oursPlain struct{ plain }

func (p oursPlain) put(ctx context.Context, key string, value []byte) error {
	return p.do(ctx, http.MethodPut, "/v1/kv/"+key, value, `"changed":true`)
}

func (p oursPlain) get(ctx context.Context, key string) error {
	return p.do(ctx, http.MethodGet, "/v1/kv/"+key, nil, `"value"`)
}

// etcdPlain uses the JSON gateway of etcd.
type etcdPlain struct{ plain }

func (p etcdPlain) put(ctx context.Context, key string, value []byte) error {
	text := base64.StdEncoding.EncodeToString
	body := `{"key":"` + text([]byte(key)) + `","value":"` + text(value) + `"}`
	return p.do(ctx, http.MethodPost, "/v3/kv/put", []byte(body), `"revision"`)
}

func (p etcdPlain) get(ctx context.Context, key string) error {
	body := `{"key":"` + base64.StdEncoding.EncodeToString([]byte(key)) + `"}`
	return p.do(ctx, http.MethodPost, "/v3/kv/range", []byte(body), `"value"`)
}
