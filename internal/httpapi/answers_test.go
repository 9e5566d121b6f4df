package httpapi_test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/lab/embedded"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
	"github.com/aiondb/aiondb-ha/protocol"
)

// describedBody is a request body or a response in docs/openapi.json.
type describedBody struct {
	Content map[string]struct {
		Schema  map[string]string
		Example json.RawMessage
	}
}

type describedOperation struct {
	RequestBody describedBody
	Responses   map[string]describedBody
}

// apiChecker compares the answers of a node with docs/openapi.json.
type apiChecker struct {
	t       *testing.T
	url     string
	schemas *jsonschema.Compiler
}

func (c apiChecker) validate(what, ref string, text []byte) {
	value, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	if err == nil {
		err = c.schemas.MustCompile("openapi.json" + ref).Validate(value)
	}
	if err != nil {
		c.t.Errorf("%s: %.200s: %v", what, text, err)
	}
}

// call sends a request, checks the answer, and returns its status.
func (c apiChecker) call(method, path, body string, o describedOperation) int {
	what := strings.ToUpper(method) + " " + path
	request, _ := http.NewRequestWithContext(c.t.Context(), strings.ToUpper(method), c.url+path, strings.NewReader(body))
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		c.t.Fatal(err)
	}
	defer func() { _ = answer.Body.Close() }()
	media, _, _ := strings.Cut(answer.Header.Get("Content-Type"), ";")
	response, expected := o.Responses[strconv.Itoa(answer.StatusCode)]
	content, described := response.Content[media]
	switch {
	case !expected:
		text, _ := io.ReadAll(answer.Body)
		c.validate(what, "#/components/schemas/Error", text)
		if answer.StatusCode == http.StatusBadRequest {
			c.t.Errorf("%s: the example is rejected: %s", what, text)
		}
	case !described:
		c.t.Errorf("%s answers with %s", what, media)
	case media == "application/json":
		text, _ := io.ReadAll(answer.Body)
		c.validate(what, content.Schema["$ref"], text)
	case strings.HasSuffix(path, "from=1"):
		for lines := bufio.NewScanner(answer.Body); lines.Scan(); {
			if data, is := bytes.CutPrefix(lines.Bytes(), []byte("data: ")); is {
				c.validate(what, "#/components/schemas/Update", data)
				break
			}
		}
	}
	return answer.StatusCode
}

// A cluster gets the example of every operation. No answer has a field that the description lacks.
func TestAnswersMatchOpenAPI(t *testing.T) {
	raw, err := os.ReadFile("../../docs/openapi.json")
	if err != nil {
		t.Fatal(err)
	}
	text := string(raw)
	var spec struct {
		Paths map[string]map[string]describedOperation
	}
	strict, err := jsonschema.UnmarshalJSON(strings.NewReader(
		strings.ReplaceAll(text, `"properties":`, `"additionalProperties": false, "properties":`)))
	schemas := jsonschema.NewCompiler()
	if err != nil || json.Unmarshal([]byte(text), &spec) != nil || schemas.AddResource("openapi.json", strict) != nil {
		t.Fatal("docs/openapi.json is unreadable", err)
	}
	cluster := embedded.Start(t)
	n := cluster.Nodes[cluster.Primary(protocol.NoNode)]
	server := httptest.NewServer(fakenode.AsOwner(n.Handler()))
	defer server.Close()
	var backup strings.Builder
	embedded.Await(t, "a backup with the timing", func() bool {
		return n.Timing().Adopted && n.SaveSnapshot(t.Context(), fsm.Linearizable, &backup) == nil
	})
	c := apiChecker{t, server.URL, schemas}
	fill := strings.NewReplacer("{key}", "k", "{name}", "n", "{id}", "4", "/events", "/events?follow=false",
		"10.0.0.4:7600", cluster.Addrs[0])
	c.call("put", "/v1/snapshot", backup.String(), spec.Paths["/v1/snapshot"]["put"])
	c.call("get", "/v1/watch?from=1", "", spec.Paths["/v1/watch"]["get"])
	delete(spec.Paths["/v1/snapshot"], "put")
	for _, method := range []string{"put", "post", "get", "options", "delete"} {
		for _, path := range slices.Sorted(maps.Keys(spec.Paths)) {
			o, there := spec.Paths[path][method]
			body := ""
			for _, content := range o.RequestBody.Content {
				if body = fill.Replace(string(content.Example)); content.Schema["$ref"] != "" {
					c.validate("the example of "+path, content.Schema["$ref"], content.Example)
				}
			}
			// A healthy cluster refuses some commands. Everything else must succeed, if need be after an election.
			embedded.Await(t, method+" "+path+" succeeds", func() bool {
				return !there || o.Responses[strconv.Itoa(c.call(method, fill.Replace(path), body, o))].Content != nil ||
					method == "post" || method == "delete"
			})
		}
	}
}
