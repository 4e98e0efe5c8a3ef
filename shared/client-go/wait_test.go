package dedup

import (
	"context"
	"io"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

var keepWaiting = WhenBlocked(KeepWaiting)

// start runs ProcessOnce on another goroutine. The returned function waits for its error.
func (f *fixture) start(ctx context.Context, key string, h handler, options ...Option) func() error {
	done := make(chan error, 1)
	go func() { done <- errOf(ProcessOnce(ctx, f.client, f.topic, Key{ID: key}, h, "default", options...)) }()
	return func() error {
		f.await("the call returns", func() bool { return len(done) > 0 })
		return <-done
	}
}

func (f *fixture) awaitWarnings(count int64) {
	f.Helper()
	f.await("the wait is logged", func() bool { return f.warnings.Load() >= count })
}

func (f *fixture) forceRelease(key string) {
	f.call("POST", "/records/force-release", object{"key": key, "reason": "test"})
}

func TestWaitOutlastsACrashedWorkersLease(t *testing.T) {
	f := setUp(t, nil)
	for _, policy := range []BlockedPolicy{KeepWaiting, WaitUnlessInDoubt} {
		key := string(policy)
		f.call("POST", "/claims", object{"key": key, "lease_ms": 1000})
		f.equal(must(f.once(key, echo, WhenBlocked(policy))).Duplicate, false)
	}
}

func TestWaitEndsWhenAnotherWorkerFinishes(t *testing.T) {
	f := setUp(t, nil)
	var waiting func() error
	must(f.once("k", func(context.Context, Work) (string, error) {
		waiting = f.start(background, "k", f.mustNotRun, keepWaiting)
		f.awaitWarnings(1)
		return "", nil
	}))
	f.equal(waiting(), nil)
	f.equal(f.warnings.Load(), int64(1))
}

func TestOnlyKeepWaitingWaitsForAKeyInDoubt(t *testing.T) {
	f := setUp(t, object{"on_failure": "hold"})
	f.failed(errOf(f.once("k", failWith(errDeclined), keepWaiting)), ErrHandlerFailed, Hold)
	for _, policy := range []BlockedPolicy{WaitUnlessInDoubt, ReturnError} {
		f.failed(errOf(f.once("k", f.mustNotRun, WhenBlocked(policy))), ErrInDoubt, Hold)
	}
	waiting := f.start(background, "k", echo, keepWaiting)
	f.awaitWarnings(1)
	f.resolve("k", "retry")
	f.equal(waiting(), nil)
}

func TestWaitNeverRepeatsAHandlerOrKeepsARejectedMessage(t *testing.T) {
	f := setUp(t, nil)
	f.failed(errOf(f.once("failed", failWith(errDeclined), keepWaiting)), ErrHandlerFailed, Hold)
	f.failed(errOf(f.once("unknown", failWith(context.DeadlineExceeded), keepWaiting)), ErrOutcomeUnknown, Hold)
	f.failed(errOf(f.once("", f.mustNotRun, keepWaiting)), ErrInvalidField, DeadLetter)
	f.failed(errOf(f.once("k", f.mustNotRun, WhenBlocked("later"))), ErrInvalidField, Stop)
}

func TestWaitOutlastsOutagesAndConfigurationErrors(t *testing.T) {
	for name, fault := range map[string]transport{
		"503":         outage,
		"no response": func(*http.Request) (*http.Response, error) { return nil, io.EOF },
		"wrong token": func(*http.Request) (*http.Response, error) { return respond(401, `{"code":"unauthenticated"}`) },
		"wrong topic": func(*http.Request) (*http.Response, error) { return respond(404, `{"code":"topic-not-found"}`) },
	} {
		t.Run(name, func(t *testing.T) {
			f := setUp(t, nil)
			// The wait is logged at once, not at the deadline.
			f.connect(Config{Deadline: time.Hour})
			f.intercept("", fault)
			waiting := f.start(background, "k", echo, WhenBlocked(WaitUnlessInDoubt))
			f.awaitWarnings(1)
			f.intercept("", forward)
			f.equal(waiting(), nil)
			f.equal(f.states("k"), "done")
		})
	}
}

// loseGrants lets the service grant claims, and drops its responses.
func loseGrants(r *http.Request) (*http.Response, error) {
	if res, err := forward(r); err == nil {
		res.Body.Close()
	}
	return nil, os.ErrDeadlineExceeded
}

func TestWaitRecoversAGrantThatWasLostInAnOutage(t *testing.T) {
	f := setUp(t, object{"on_failure": "hold"})
	f.intercept("", func(r *http.Request) (*http.Response, error) {
		f.intercept("", outage)
		return loseGrants(r)
	})
	waiting := f.start(background, "k", echo, WhenBlocked(WaitUnlessInDoubt), WithLease(2*time.Second))
	f.awaitState("k", "in_doubt")
	f.intercept("", forward)
	f.equal(waiting(), nil)
	f.equal(f.states("k"), "done")
}

func TestWaitClaimsAgainAfterALateGrantIsTakenOver(t *testing.T) {
	f := setUp(t, nil)
	f.intercept("/claims", func(r *http.Request) (*http.Response, error) {
		f.intercept("", forward)
		defer f.forceRelease("k")
		defer f.awaitState("k", "lapsed")
		return forward(r)
	})
	f.equal(errOf(f.once("k", echo, keepWaiting, WithLease(2*time.Second))), nil)
}

func TestCanceledWaitLeavesNoKeyClaimed(t *testing.T) {
	f := setUp(t, object{"on_failure": "hold"})
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	f.intercept("", func(r *http.Request) (*http.Response, error) {
		if ctx.Err() != nil {
			return forward(r)
		}
		return loseGrants(r)
	})
	waiting := f.start(ctx, "k", f.mustNotRun, keepWaiting)
	f.awaitWarnings(1)
	cancel()
	err := waiting()
	f.failed(err, context.Canceled, Hold)
	f.equal([]any{HandlerRan(err), f.states("k")}, []any{false, "absent"})
}

func TestCloseEndsAWait(t *testing.T) {
	f := setUp(t, nil)
	f.call("POST", "/claims", object{"key": "k"})
	waiting := f.start(background, "k", f.mustNotRun, keepWaiting)
	f.awaitWarnings(1)
	f.equal(f.client.Close(background), nil)
	err := waiting()
	f.failed(err, ErrClosed, Stop)
	f.failed(err, context.Canceled, Stop)
	f.failed(errOf(f.once("later", f.mustNotRun, keepWaiting)), ErrClosed, Stop)
}

func TestShutdownFinishesTheRunningHandlerAndStartsNoOther(t *testing.T) {
	f := setUp(t, object{"on_failure": "hold"})
	for _, policy := range []BlockedPolicy{KeepWaiting, WaitUnlessInDoubt} {
		ctx, cancel := context.WithCancel(background)
		keys := numbered(string(policy), 2)
		outcomes := f.batch(ctx, keys, func(ctx context.Context, _ Work) (string, error) {
			cancel()
			return "", ctx.Err()
		}, WhenBlocked(policy))
		f.equal(summary(outcomes), "first canceled")
		f.equal(f.states(keys...), "done absent")
	}
}

func TestWaitingCallsHandlerKeepsItsDeadlineAndLease(t *testing.T) {
	f := setUp(t, nil)
	deadline := time.Now().Add(time.Hour)
	ctx, cancel := context.WithDeadline(background, deadline)
	defer cancel()
	_, err := ProcessOnce(ctx, f.client, f.topic, Key{ID: "k"}, func(ctx context.Context, _ Work) (string, error) {
		got, _ := ctx.Deadline()
		f.equal(got, deadline)
		f.takeOver("k")
		f.await("the handler is canceled", func() bool { return context.Cause(ctx) == ErrLeaseLost })
		return "", ctx.Err()
	}, "default", keepWaiting, WithLease(2*time.Second))
	f.failed(err, ErrLeaseLost, Hold)
}

func TestBatchWaitsInOrderWithoutClaimingLaterKeys(t *testing.T) {
	f := setUp(t, nil)
	f.call("POST", "/claims", object{"key": "b"})
	var ran []string
	var outcomes atomic.Value
	go func() {
		outcomes.Store(summary(f.batch(background, []string{"a", "b", "c", "a"}, func(_ context.Context, work Work) (string, error) {
			ran = append(ran, work.Key)
			return "", nil
		}, keepWaiting)))
	}()
	f.awaitWarnings(1)
	f.equal(f.states("a", "c"), "done absent")
	f.forceRelease("b")
	f.await("the batch returns", func() bool { return outcomes.Load() != nil })
	f.equal([]any{outcomes.Load(), strings.Join(ran, " ")}, []any{"first first first duplicate", "a b c"})
}

func TestDefaultCallWaitsUntilItsContextEnds(t *testing.T) {
	f := setUp(t, object{"on_failure": "hold"})
	f.once("k", failWith(errDeclined))
	ctx, cancel := context.WithCancel(background)
	defer cancel()
	canceled := f.start(ctx, "k", f.mustNotRun)
	f.awaitWarnings(1)
	cancel()
	f.failed(canceled(), context.Canceled, Hold)

	f.intercept("", outage)
	waiting := f.start(background, "k", echo)
	f.awaitWarnings(2)
	f.intercept("", forward)
	f.resolve("k", "retry")
	f.equal(waiting(), nil)
}

func TestDefaultCallDoesNotWaitWithAnInvalidArgument(t *testing.T) {
	f := setUp(t, nil)
	f.failed(f.start(background, "eu:<nil>", f.mustNotRun)(), ErrInvalidField, DeadLetter)
	f.failed(f.start(background, "k", f.mustNotRun, WithLease(30))(), ErrInvalidField, Stop)
}

func TestWithWaitAndBatchesReturnTheErrorByDefault(t *testing.T) {
	f := setUp(t, nil)
	f.call("POST", "/claims", object{"key": "k"})
	f.failed(f.start(background, "k", f.mustNotRun, WithWait(0))(), ErrInProgress, Hold)
	f.equal(summary(f.batch(background, []string{"k"}, f.mustNotRun)), "in_progress")
	f.equal(f.warnings.Load(), int64(0))
}

func TestCloseDoesNotCancelTheHandlerOfADefaultCall(t *testing.T) {
	f := setUp(t, nil)
	f.equal(f.start(background, "k", func(ctx context.Context, _ Work) (string, error) {
		f.client.Close(background)
		sleep(ctx, 50*time.Millisecond)
		return "", ctx.Err()
	})(), nil)
}

func TestShutdownDuringAPollIsReportedAsCancellation(t *testing.T) {
	f := setUp(t, nil)
	ctx, cancel := context.WithCancel(background)
	f.intercept("", func(*http.Request) (*http.Response, error) {
		cancel()
		return respond(200, `{"key":"k","verdict":"in_progress"}`)
	})
	f.failed(f.start(ctx, "k", f.mustNotRun, keepWaiting)(), context.Canceled, Hold)
}
