package deduptest

import (
	"bytes"
	"context"
	"encoding/json"
	"math/rand/v2"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"time"
)

var (
	claimRoute = regexp.MustCompile(`^/v1/claims/(complete|release|extend)(/batch)?$`)
	topicRoute = regexp.MustCompile(`^/v1/topics/([^/?]+)(.*)$`)
	topicName  = regexp.MustCompile(`^[\w.-]{1,249}$`)
)

// An engine routes REST calls, and owns the lock and the clock. It is a port of the Python client's
// engine, and tests/clients/conformance compares both with the real service.
type engine struct {
	generation int
	started    time.Time

	mu         sync.Mutex
	topics     map[string]*topic
	advancedMS int64
	changed    chan struct{} // closed and replaced to wake the waiting claims
}

func newEngine() *engine {
	return &engine{generation: 1 + rand.N(1<<23-1), started: time.Now(), topics: map[string]*topic{}, changed: make(chan struct{})}
}

func (e *engine) advance(duration time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.advancedMS += duration.Milliseconds()
	e.wake()
}

func (e *engine) now() int64 { return e.started.Add(time.Since(e.started)).UnixMilli() + e.advancedMS }

func (e *engine) wake() {
	close(e.changed)
	e.changed = make(chan struct{})
}

// handle returns the response or the problem. The context ends a claim's wait.
func (e *engine) handle(ctx context.Context, method, path string, text []byte) (object, *problem) {
	var body any
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	_ = decoder.Decode(&body) // a route that needs a body rejects nil

	e.mu.Lock()
	defer e.mu.Unlock()
	defer e.wake()
	if match := claimRoute.FindStringSubmatch(path); match != nil && method == http.MethodPost {
		if match[2] != "" {
			return e.endBatch(match[1], body, e.now())
		}
		return e.end(match[1], body, e.now())
	}
	match := topicRoute.FindStringSubmatch(path)
	if match == nil {
		return nil, unsupported(method + " " + path)
	}
	name, rest := match[1], match[2]
	t, p := e.topic(name)
	if p != nil {
		return nil, p
	}
	if query, ok := strings.CutPrefix(rest, "?"); method == http.MethodPut && (ok || rest == "") {
		return t.put(body, query, e.now())
	}
	switch method + " " + rest {
	case "POST /checks", "POST /claims":
		return e.decideOrWait(ctx, decider{t, rest == "/checks", e.generation}, body)
	case "POST /checks/batch", "POST /claims/batch":
		return decider{t, rest == "/checks/batch", e.generation}.decideBatch(body, e.now())
	case "POST /records/lookup":
		return t.lookUp(body, e.now())
	case "POST /records/last-forgotten":
		return lastForgotten(body)
	case "POST /records/resolve":
		return t.resolve(body, e.now())
	case "POST /records/force-release":
		return t.forceRelease(body, e.now())
	case "GET ":
		return t.get(name), nil
	}
	return nil, unsupported(method + " " + path)
}

func (e *engine) topic(name string) (*topic, *problem) {
	if !topicName.MatchString(name) || name == "." || name == ".." || name == "other" {
		return nil, invalid("/topic", "must have 1 to 249 characters from A-Za-z0-9._-, and not be a reserved name")
	}
	if e.topics[name] == nil {
		e.topics[name] = newTopic()
	}
	return e.topics[name], nil
}

func (e *engine) decideOrWait(ctx context.Context, d decider, body any) (object, *problem) {
	request, p := d.parse(body)
	if p != nil {
		return nil, p
	}
	// Advance does not shorten a wait, because the client measures it too.
	deadline := time.Now().Add(time.Duration(request.number("wait_ms", 0)) * time.Millisecond)
	for {
		answer := d.decide(request, e.now(), true)
		left := time.Until(deadline)
		if answer["verdict"] != inProgress || left <= 0 {
			return answer, nil
		}
		if e.wait(ctx, min(left, time.Duration(answer["lease_ms_left"].(int64))*time.Millisecond)); ctx.Err() != nil {
			return answer, nil
		}
	}
}

// wait releases the lock until the records or the clock change, or the limit has passed.
func (e *engine) wait(ctx context.Context, limit time.Duration) {
	changed, timer := e.changed, time.NewTimer(limit)
	defer timer.Stop()
	e.mu.Unlock()
	defer e.mu.Lock()
	select {
	case <-changed:
	case <-timer.C:
	case <-ctx.Done():
	}
}
