// Package deduptest has an in-memory stand-in for the dedup service, so that unit tests run the real
// client without a server. Production code never imports it.
package deduptest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"sync"
	"testing"
	"time"

	"dedup.invalid/dedup"
)

// An InMemoryDedup is a stand-in for one test. It is safe for concurrent use. A call that needs a
// feature that only the real service has returns an error at once, and fails the test.
type InMemoryDedup struct {
	// Client is a real client whose requests go to the stand-in.
	Client *dedup.Client

	engine *engine
	t      testing.TB

	mu       sync.Mutex
	hasEnded bool // reporting an error after the test has ended would panic
}

// New returns an empty stand-in, and closes its client when the test ends.
func New(t testing.TB) *InMemoryDedup {
	t.Helper()
	d := &InMemoryDedup{engine: newEngine(), t: t}
	var err error
	if d.Client, err = dedup.New(d.Config()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := d.Client.Close(context.Background()); err != nil {
			t.Error(err)
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		d.hasEnded = true
	})
	return d
}

// Config returns the configuration of a client for the stand-in, for code that calls [dedup.New] itself.
func (d *InMemoryDedup) Config() dedup.Config {
	return dedup.Config{URLs: []string{"http://in-memory.invalid"}, HTTPClient: &http.Client{Transport: transport{d}}}
}

// A Policy has the settings of a topic. A zero field has the service's default.
type Policy struct {
	Window      time.Duration // a day by default; can be [dedup.Forever]
	Lease       time.Duration
	LeaseMax    time.Duration
	MaxAttempts int
	OnFailure   string // "retry" or "hold", for both a failed handler and an expired lease
}

// Topic declares a topic's policy before the topic's first use. It ends the test if the policy is invalid.
// A topic with the default policy needs no declaration.
func (d *InMemoryDedup) Topic(name string, policy Policy) {
	d.t.Helper()
	body := object{"window_ms": cmp.Or(policy.Window, 24*time.Hour).Milliseconds(), "max_attempts": policy.MaxAttempts}
	if policy.Window == dedup.Forever {
		body["window_ms"] = "forever"
	}
	for field, length := range map[string]time.Duration{"lease_ms": policy.Lease, "lease_max_ms": policy.LeaseMax} {
		if length != 0 {
			body[field] = length.Milliseconds()
		}
	}
	body.addTexts(texts{"on_failure": policy.OnFailure})
	d.mustCall(http.MethodPut, "/v1/topics/"+name, body)
}

// Advance moves the clock forward, so that leases and windows end. The clock also runs with real time.
func (d *InMemoryDedup) Advance(duration time.Duration) {
	d.t.Helper()
	if duration < 0 {
		d.t.Fatalf("deduptest: Advance cannot move the clock back by %v", -duration)
	}
	d.engine.advance(duration)
}

// A ResolveOption is an option of [InMemoryDedup.Resolve].
type ResolveOption struct{ fields object }

// WithFence limits a resolution to the attempt with this fence. Repeating it then changes nothing.
func WithFence(fence string) ResolveOption { return ResolveOption{object{"fence": fence}} }

// WithForce resolves a key even if the lease of its owner or verifier is active.
func WithForce() ResolveOption { return ResolveOption{object{"force": true}} }

// WithResult stores JSON text, such as `{"charge":"ch_1"}` or `null`, as the value that duplicates receive.
func WithResult(jsonText string) ResolveOption {
	return ResolveOption{object{"result": object{"media_type": "application/json", "body": jsonText}}}
}

// Resolve resolves an unfinished key as "retry", "succeeded" or "failed", as an operator does with
// `dedup keys resolve`. It ends the test if there is no such key, or if its lease is active.
// It acts on the key's current attempt, unless [WithFence] names one. An empty group is the default group.
func (d *InMemoryDedup) Resolve(topic, group, key, outcome string, options ...ResolveOption) {
	d.t.Helper()
	body := object{"key": key}.addTexts(texts{"group": group})
	found, _ := d.engine.handle(context.Background(), http.MethodPost, "/v1/topics/"+topic+"/records/lookup", encode(body))
	home, _ := found["home"].(object)
	current, _ := home["record"].(object)
	body.add(object{"as": outcome, "reason": "resolved by a test", "fence": current["fence"]})
	for _, option := range options {
		body.add(option.fields)
	}
	d.mustCall(http.MethodPost, "/v1/topics/"+topic+"/records/resolve", body)
}

func (d *InMemoryDedup) mustCall(method, path string, body object) {
	d.t.Helper()
	if _, p := d.engine.handle(context.Background(), method, path, encode(body)); p != nil {
		d.t.Fatalf("deduptest: %s: %s", path, p.detail)
	}
}

// Request makes a call of the REST API, for example to look up a key, or to claim one like a worker
// that then crashes. The body is sent as JSON.
func (d *InMemoryDedup) Request(method, path string, body any) (status int, response map[string]any) {
	d.t.Helper()
	request, err := json.Marshal(body)
	if err == nil {
		var answer []byte
		status, answer = d.exchange(context.Background(), method, path, request)
		err = json.Unmarshal(answer, &response)
	}
	if err != nil {
		d.t.Fatalf("deduptest: %s %s: %v", method, path, err)
	}
	return status, response
}

func (d *InMemoryDedup) exchange(ctx context.Context, method, path string, body []byte) (int, []byte) {
	answer, p := d.engine.handle(ctx, method, path, body)
	if p != nil {
		d.reportIfUnsupported(p)
		return p.status, encode(p)
	}
	results, _ := answer["results"].([]object)
	for _, result := range results {
		if p, failed := result["problem"].(*problem); failed {
			d.reportIfUnsupported(p)
		}
	}
	return http.StatusOK, encode(answer)
}

// reportIfUnsupported fails the test, because the code under test may only log the client's error.
func (d *InMemoryDedup) reportIfUnsupported(p *problem) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p.code == codeUnsupported && !d.hasEnded {
		d.t.Errorf("deduptest: %s", p.detail)
	}
}

type transport struct{ *InMemoryDedup }

func (t transport) RoundTrip(request *http.Request) (*http.Response, error) {
	var body []byte
	if request.Body != nil {
		defer request.Body.Close()
		var err error
		if body, err = io.ReadAll(request.Body); err != nil {
			return nil, err
		}
	}
	status, answer := t.exchange(request.Context(), request.Method, request.URL.RequestURI(), body)
	return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(bytes.NewReader(answer)), Request: request}, nil
}

func encode(body any) []byte {
	text, _ := json.Marshal(body) // strings, integers, booleans and their collections cannot fail
	return text
}
