package dedup

import (
	"context"
	"net/http"
	"runtime"
	"strings"
	"testing"
)

// on returns a handler that calls action for one key, and succeeds for the others.
func on(key string, action func() error) handler {
	return func(_ context.Context, work Work) (string, error) {
		if work.Key == key {
			return key, action()
		}
		return work.Key, nil
	}
}

func TestLongBatchRunsInOrderWithOwnResults(t *testing.T) {
	f := setUp(t, nil)
	f.equal(len(f.batch(background, nil, f.mustNotRun)), 0)
	keys := numbered("k", 2100)
	var ran []string
	outcomes := f.batch(background, append(keys, "k0", "k2099"), func(_ context.Context, work Work) (string, error) {
		ran = append(ran, work.Key)
		return work.Key, nil
	})
	for i, o := range append(outcomes, f.batch(background, keys, f.mustNotRun)...) {
		f.equal([]any{o.Err, o.Result.Duplicate, o.Result.Recorded}, []any{nil, i >= len(keys), true})
		f.equal(must(o.Result.Value()), o.Message)
	}
	f.equal(ran, keys)
}

func TestBatchIsSplitToFitTheBodyLimit(t *testing.T) {
	f := setUp(t, nil)
	keys, value := numbered("k", 24), strings.Repeat("x", 60_000)
	f.batch(background, keys, func(context.Context, Work) (string, error) { return value, nil })
	for _, key := range keys {
		f.equal(must(must(f.once(key, f.mustNotRun)).Value()), value)
	}
}

func TestBatchStopsAtTheFirstHold(t *testing.T) {
	f := setUp(t, nil)
	outcomes := f.batch(background, strings.Fields("a b c b a"), on("b", func() error { return errDeclined }))
	f.equal(summary(outcomes), "first handler-failed not-started not-started not-started")
	f.equal([]bool{HandlerRan(outcomes[1].Err), HandlerRan(outcomes[2].Err)}, []bool{true, false})
	f.equal(f.states("a", "b", "c"), "done released absent")

	f.call("POST", "/claims", object{"key": "busy"})
	outcomes = f.batch(background, strings.Fields("a b b c busy d"), on("b", func() error { return Permanent(errDeclined) }))
	f.equal(summary(outcomes), "duplicate permanent-failure permanent-failure first in_progress not-started")
	f.equal(f.states("d"), "absent")
}

func TestBatchRecordsWhileLaterHandlersRun(t *testing.T) {
	f := setUp(t, nil)
	outcomes := f.batch(background, []string{"a", "b"}, on("b", func() error {
		f.awaitState("a", "done")
		return nil
	}))
	f.equal(summary(outcomes), "first first")
}

func TestNothingIsAcknowledgedBehindALostLease(t *testing.T) {
	f := setUp(t, nil)
	outcomes := f.batch(background, strings.Fields("a b b c"), on("b", func() error {
		f.takeOver("b")
		return nil
	}))
	f.equal(summary(outcomes), "first lease-lost not-started not-started")
}

func TestPanicAndGoexitEndEveryClaim(t *testing.T) {
	f := setUp(t, nil)
	f.equal(isolate(func() { f.batch(background, strings.Fields("a b c"), on("b", func() error { panic(42) })) }), 42)
	f.equal(f.states("a", "b", "c"), "done released absent")
	f.equal(isolate(func() { f.batch(background, strings.Fields("d e f"), on("e", goexit)) }), nil)
	f.equal(f.states("d", "e", "f"), "done in_progress absent")
}

func goexit() error {
	runtime.Goexit()
	return nil
}

func TestStrictTopicsAreNotClaimedAhead(t *testing.T) {
	for name, value := range (object{"max_attempts": 1, "on_failure": "hold"}) {
		t.Run(name, func(t *testing.T) {
			f := setUp(t, object{name: value})
			outcomes := f.batch(background, strings.Fields("a a b c"), on("b", func() error {
				f.equal(f.states("a", "c"), "done absent")
				return errDeclined
			}))
			f.equal(summary(outcomes), "first duplicate handler-failed not-started")
			f.equal(f.states("a", "c"), "done absent")
		})
	}
}

func TestUnreadablePolicyIsTakenAsStrict(t *testing.T) {
	f := setUp(t, nil)
	f.intercept("", func(r *http.Request) (*http.Response, error) {
		if r.Method == "GET" {
			return outage(r)
		}
		return forward(r)
	})
	f.equal(summary(f.batch(background, []string{"a", "b"}, on("a", func() error {
		f.equal(f.states("b"), "absent")
		return nil
	}))), "first first")
}

func TestObserveModeRunsEveryDelivery(t *testing.T) {
	f := setUp(t, object{"mode": "observe"})
	for range 2 {
		f.equal(summary(f.batch(background, []string{"a", "a"}, echo)), "first first")
	}
	f.equal(f.warnings.Load(), int64(0))
}

func TestDefaultRegionMakesTwoSpellingsOneKey(t *testing.T) {
	f := setUp(t, object{"default_region": "main"})
	f.equal(summary(f.batch(background, strings.Fields("a main:a mars:a"), echo)), "first duplicate unknown-region")
	f.equal(must(must(f.once("a", f.mustNotRun)).Value()), "main:a")
}
