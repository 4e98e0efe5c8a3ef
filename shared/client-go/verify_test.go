package dedup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"runtime"
	"testing"
	"time"
)

var atOnce = VerifyAfter(0)

// setUpInDoubt returns a fixture whose topic has these keys in doubt.
func setUpInDoubt(t *testing.T, maxAttempts int, keys ...string) *fixture {
	f := setUp(t, object{"on_failure": "hold", "max_attempts": maxAttempts})
	for _, key := range keys {
		f.failed(errOf(f.once(key, failWith(errDeclined))), ErrHandlerFailed, Hold)
	}
	return f
}

func verifyWith(verify func() (Verified, error)) Option {
	return Verify(func(context.Context, Key) (Verified, error) { return verify() })
}

func answering(answer Verified) Option {
	return verifyWith(func() (Verified, error) { return answer, nil })
}

// resolve also overrules a running verification.
func (f *fixture) resolve(key, as string) {
	fence := f.lookUp(key)["record"].(object)["fence"]
	f.call("POST", "/records/resolve", object{"key": key, "as": as, "fence": fence, "force": true, "reason": "test"})
}

func (f *fixture) expectAttempt(attempt int) handler {
	return func(ctx context.Context, work Work) (string, error) {
		f.equal(work.Attempt, attempt)
		return echo(ctx, work)
	}
}

func bodyOf(r *http.Request) (body object) {
	text := must(io.ReadAll(r.Body))
	r.Body = io.NopCloser(bytes.NewReader(text))
	_ = json.Unmarshal(text, &body) // the caller checks the fields
	return body
}

func TestVerifiedResultIsStoredLikeTheHandlers(t *testing.T) {
	f := setUpInDoubt(t, 0, "a")
	codec := WithCodec(func(s string) ([]byte, error) { return []byte("x" + s), nil }, func(b []byte) (string, error) { return string(b[1:]), nil })
	verify := Verify(func(_ context.Context, key Key) (Verified, error) { return Happened("found " + key.ID), nil })
	for _, isDuplicate := range []bool{false, true} {
		result := must(f.once("a", f.mustNotRun, verify, atOnce, codec))
		f.equal([]any{must(result.Value()), result.Duplicate, result.Recorded}, []any{"found a", isDuplicate, true})
	}
}

func TestVerifyNeedsNoResult(t *testing.T) {
	f := setUpInDoubt(t, 0, "a", "b")
	for range 2 {
		result := must(f.once("a", f.mustNotRun, answering(Happened(nil)), atOnce))
		f.equal(errors.Is(errOf(result.Value()), ErrNoResult), true)
		handler := func(context.Context, Work) (struct{}, error) { return struct{}{}, errDeclined }
		empty := must(ProcessOnce(background, f.client, f.topic, Key{ID: "b"}, handler, "default", answering(Happened(nil)), atOnce))
		f.equal(errOf(empty.Value()), nil)
	}
}

func TestBatchVerifiesOneKeyAtATime(t *testing.T) {
	f := setUpInDoubt(t, 0, "b", "c", "d")
	f.intercept("/batch", outage)
	answers := map[string]Verified{"b": Happened("found"), "c": NotHappened()}
	verify := Verify(func(_ context.Context, id string) (Verified, error) { return answers[id], nil })
	outcomes := f.batch(background, []string{"a", "b", "c", "d", "e"}, echo, verify, atOnce)
	f.equal(summary(outcomes), "first first first in_doubt not-started")
	f.equal(must(outcomes[1].Result.Value())+" "+must(outcomes[2].Result.Value()), "found c")
	f.equal(f.states("a", "b", "c", "d", "e"), "done done done in_doubt absent")
}

func TestFailedVerificationLeavesTheKeyInDoubt(t *testing.T) {
	f := setUpInDoubt(t, 0, "a")
	var note any
	f.intercept("/release", func(r *http.Request) (*http.Response, error) {
		note = bodyOf(r)["note"]
		return forward(r)
	})
	check := func(verify Option, wantedNote string) error {
		f.warnings.Store(0)
		err := errOf(f.once("a", f.mustNotRun, verify, atOnce))
		f.failed(err, ErrInDoubt, Hold)
		f.equal([]any{HandlerRan(err), f.warnings.Load(), note, f.states("a")}, []any{false, int64(1), wantedNote, "in_doubt"})
		return err
	}
	for _, cause := range []error{errDeclined, NoEffect(errDeclined), Permanent(errDeclined), context.DeadlineExceeded} {
		err := check(verifyWith(func() (Verified, error) { return NotHappened(), cause }), errorTypes(cause))
		f.equal(errors.Is(err, cause), true)
	}
	for _, verify := range []Option{answering(Verified{}), answering(Happened(990)), verifyWith(func() (Verified, error) { panic("secret") })} {
		check(verify, "*errors.errorString")
	}
}

func TestUnsettledKeyIsHeldNoLongerWithVerify(t *testing.T) {
	f := setUpInDoubt(t, 0, "a")
	for _, policy := range []BlockedPolicy{ReturnError, WaitUnlessInDoubt} {
		err := errOf(f.once("a", f.mustNotRun, answering(NotHappened()), WhenBlocked(policy)))
		f.failed(err, ErrInDoubt, Hold)
		f.equal(RetryAfter(err), time.Second)
	}
}

func TestWaitingCallVerifiesWhenTheKeyHasSettled(t *testing.T) {
	f := setUpInDoubt(t, 0, "a")
	var times []time.Time
	f.intercept(f.topic+"/claims", func(r *http.Request) (*http.Response, error) {
		if times = append(times, time.Now()); len(times) == 1 {
			return respond(200, `{"key":"a","verdict":"in_doubt","retry_after_ms":50}`)
		}
		return forward(r)
	})
	must(f.once("a", f.expectAttempt(2), answering(NotHappened()), atOnce, WhenBlocked(KeepWaiting)))
	f.equal(times[1].Sub(times[0]) < 2*time.Second, true)
}

func TestWaitingBatchPausesAfterAFailedVerification(t *testing.T) {
	f := setUpInDoubt(t, 0, "b")
	var times []time.Time
	verify := Verify(func(context.Context, string) (Verified, error) {
		if times = append(times, time.Now()); len(times) == 1 {
			return Verified{}, errDeclined
		}
		return NotHappened(), nil
	})
	f.equal(summary(f.batch(background, []string{"a", "b", "c"}, echo, verify, atOnce, WhenBlocked(KeepWaiting))), "first first first")
	f.equal(times[1].Sub(times[0]) > time.Second, true)
}

func TestWaitingCallWithVerifyNoticesAnOperator(t *testing.T) {
	f := setUpInDoubt(t, 0, "a")
	f.intercept(f.topic+"/claims", func(r *http.Request) (*http.Response, error) {
		defer f.resolve("a", "succeeded")
		f.intercept("", forward)
		return forward(r)
	})
	f.equal(must(f.once("a", f.mustNotRun, answering(NotHappened()), WhenBlocked(KeepWaiting))).Duplicate, true)
}

func TestOperatorOvertakesAVerification(t *testing.T) {
	f := setUpInDoubt(t, 0, "a", "b")
	for key, answer := range map[string]Verified{"a": NotHappened(), "b": Happened("found")} {
		verify := verifyWith(func() (Verified, error) {
			f.resolve(key, "failed")
			return answer, nil
		})
		f.failed(errOf(f.once(key, f.mustNotRun, verify, atOnce, WhenBlocked(KeepWaiting))), ErrPermanentFailure, DeadLetter)
	}
}

func TestVerifiedKeyWithoutAttemptsIsExhausted(t *testing.T) {
	f := setUpInDoubt(t, 1, "a")
	f.failed(errOf(f.once("a", f.mustNotRun, answering(NotHappened()), atOnce, WhenBlocked(KeepWaiting))), ErrExhausted, DeadLetter)
}

func TestUnconfirmedAttemptAfterVerifyIsReleasedAsNotStarted(t *testing.T) {
	f := setUpInDoubt(t, 0, "a")
	f.intercept("/extend", func(r *http.Request) (*http.Response, error) {
		must(forward(r)).Body.Close()
		return outage(r)
	})
	f.failed(errOf(f.once("a", f.mustNotRun, answering(NotHappened()), atOnce)), code("home-unavailable"), Hold)
	f.intercept("", forward)
	must(f.once("a", f.expectAttempt(2), answering(NotHappened()), atOnce))
}

func TestCancellationAndGoexitEndAVerification(t *testing.T) {
	f := setUpInDoubt(t, 0, "a")
	ctx, cancel := context.WithCancel(background)
	verify := Verify(func(ctx context.Context, _ string) (Verified, error) {
		cancel()
		<-ctx.Done()
		return Verified{}, ctx.Err()
	})
	f.failed(f.batch(ctx, []string{"a"}, f.mustNotRun, verify, atOnce, WhenBlocked(KeepWaiting))[0].Err, context.Canceled, Hold)
	isolate(func() {
		f.once("a", f.mustNotRun, atOnce, verifyWith(func() (Verified, error) {
			runtime.Goexit()
			return NotHappened(), nil
		}))
		f.Error("the call returned")
	})
	must(f.once("a", f.expectAttempt(2), answering(NotHappened()), atOnce))
}

func TestWrongVerifyOptionsStopAWaitingCall(t *testing.T) {
	f := setUp(t, nil)
	verify := answering(NotHappened())
	f.failed(errOf(f.once("a", f.mustNotRun, verify, WhenBlocked(KeepWaiting))), ErrInvalidField, Stop)
	f.intercept("", outage)
	f.failed(f.batch(background, []string{"a"}, f.mustNotRun, verify, WhenBlocked(KeepWaiting))[0].Err, ErrInvalidField, Stop)
	for _, options := range [][]Option{
		{atOnce}, {Verify[Key](nil)}, {verify, VerifyAfter(-time.Second)}, {verify, VerifyAfter(120)}, {verify, VerifyAfter(25 * time.Hour)},
	} {
		f.failed(errOf(f.once("a", f.mustNotRun, append(options, WhenBlocked(KeepWaiting))...)), ErrInvalidField, Stop)
	}
}
