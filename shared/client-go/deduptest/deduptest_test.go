// The rules of the stand-in are compared with those of the service in tests/clients/conformance.
package deduptest_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"dedup.invalid/dedup"
	"dedup.invalid/dedup/deduptest"
)

var ctx = context.Background()

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func attempt(_ context.Context, work dedup.Work) (int, error) { return work.Attempt, nil }

func once(client *dedup.Client, handler func(context.Context, dedup.Work) (int, error), options ...dedup.Option) (int, error) {
	result, err := dedup.ProcessOnce(ctx, client, "orders", dedup.Key{ID: "a"}, handler, "default", options...)
	if err != nil {
		return 0, err
	}
	return result.Value()
}

// A recordedTest collects the failures that the stand-in reports.
type recordedTest struct {
	testing.TB
	failures []string
}

func (r *recordedTest) Errorf(format string, args ...any) {
	r.failures = append(r.failures, fmt.Sprintf(format, args...))
}

func (r *recordedTest) Fatalf(format string, args ...any) { r.Errorf(format, args...) }

func TestParallelTestsEachRunAKeyOnce(t *testing.T) {
	for i := range 4 {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			service := deduptest.New(t)
			var runs, sum atomic.Int64
			var workers sync.WaitGroup
			for range 16 {
				workers.Go(func() {
					sum.Add(int64(must(once(service.Client, func(context.Context, dedup.Work) (int, error) {
						runs.Add(1)
						runtime.Gosched()
						return 5, nil
					}, dedup.WithWait(time.Minute)))))
				})
			}
			workers.Wait()
			equal(t, runs.Load(), 1)
			equal(t, sum.Load(), 16*5)
		})
	}
}

func TestAdvanceEndsTheLeaseOfACrashedWorker(t *testing.T) {
	service := deduptest.New(t)
	service.Topic("orders", deduptest.Policy{Lease: time.Hour})
	_, claim := service.Request("POST", "/v1/topics/orders/claims", map[string]any{"key": "a"})
	equal(t, claim["verdict"], "first")
	_, err := once(service.Client, attempt, dedup.WhenBlocked(dedup.ReturnError))
	equal(t, errors.Is(err, dedup.ErrInProgress), true)
	go service.Advance(time.Hour)
	equal(t, must(once(service.Client, attempt, dedup.WithWait(time.Minute))), 2)
}

func TestOperatorResolvesAHeldKey(t *testing.T) {
	service := deduptest.New(t)
	service.Topic("orders", deduptest.Policy{Window: dedup.Forever, OnFailure: "hold"})
	_, err := once(service.Client, func(context.Context, dedup.Work) (int, error) { return 0, errors.New("declined") })
	equal(t, errors.Is(err, dedup.ErrHandlerFailed), true)
	_, err = once(service.Client, attempt, dedup.WhenBlocked(dedup.WaitUnlessInDoubt))
	equal(t, errors.Is(err, dedup.ErrInDoubt), true)
	service.Resolve("orders", "", "a", "retry")
	equal(t, must(once(service.Client, attempt)), 1)
}

func TestResolveStoresAResult(t *testing.T) {
	service := deduptest.New(t)
	service.Request("POST", "/v1/topics/orders/claims", map[string]any{"key": "a"})
	service.Resolve("orders", "", "a", "succeeded", deduptest.WithForce(), deduptest.WithResult("7"))
	equal(t, must(once(service.Client, attempt)), 7)
}

func TestResolveTakesAFenceAndForce(t *testing.T) {
	test := &recordedTest{TB: t}
	service := deduptest.New(test)
	claim := func() map[string]any {
		_, response := service.Request("POST", "/v1/topics/orders/claims", map[string]any{"key": "a"})
		return response
	}
	fence := claim()["fence"].(string)
	service.Resolve("orders", "", "a", "retry")
	for _, verdict := range []string{"first", "in_progress"} {
		service.Resolve("orders", "", "a", "retry", deduptest.WithFence(fence), deduptest.WithForce())
		equal(t, claim()["verdict"].(string), verdict)
	}
	equal(t, len(test.failures), 1)
	equal(t, strings.Contains(test.failures[0], "lease is active"), true)
}

func TestConfigConnectsAnotherClient(t *testing.T) {
	service := deduptest.New(t)
	equal(t, must(service.Client.Check(ctx, "orders", dedup.Key{ID: "a"})), true)
	equal(t, must(must(dedup.New(service.Config())).Check(ctx, "orders", dedup.Key{ID: "a"})), false)
}

func TestClientClosesWithTheTest(t *testing.T) {
	var client *dedup.Client
	t.Run("inner", func(t *testing.T) { client = deduptest.New(t).Client })
	_, err := once(client, attempt)
	equal(t, errors.Is(err, dedup.ErrClosed), true)
}

func TestLateMessageIsRejected(t *testing.T) {
	service, key := deduptest.New(t), dedup.Key{ID: "a", SentAt: time.Now()}
	equal(t, must(service.Client.Check(ctx, "orders", key)), true)
	service.Advance(24 * time.Hour)
	_, err := service.Client.Check(ctx, "orders", key)
	equal(t, errors.Is(err, dedup.ErrOutsideWindow), true)
}

func TestUnsupportedCallFailsTheTestWithoutWaiting(t *testing.T) {
	for _, ids := range [][]string{{"a"}, {"a", "b"}} {
		test := &recordedTest{TB: t}
		limited, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		// The stand-in supports all that this client sends, so a path prefix makes its routes unknown.
		config := deduptest.New(test).Config()
		config.URLs[0] += "/other"
		outcomes := dedup.ProcessBatch(limited, must(dedup.New(config)), "orders", ids,
			func(id string) dedup.Key { return dedup.Key{ID: id} },
			func(context.Context, string, dedup.Work) (int, error) { return 0, nil }, "default", dedup.WhenBlocked(dedup.KeepWaiting))
		equal(t, dedup.AdviceFor(outcomes[0].Err), dedup.Stop)
		equal(t, strings.Count(fmt.Sprint(test.failures), "does not support POST /other/v1/topics/orders/claims"), 1)
	}
}

func TestUnsupportedItemOfABatchFailsTheTest(t *testing.T) {
	test := &recordedTest{TB: t}
	items := []map[string]string{{"key": "a", "sent_at": time.Now().Format(time.RFC1123)}}
	deduptest.New(test).Request("POST", "/v1/topics/orders/claims/batch", map[string]any{"items": items})
	equal(t, strings.Count(fmt.Sprint(test.failures), "does not support a sent_at other than"), 1)
}

func TestBadArgumentsFailTheTest(t *testing.T) {
	test := &recordedTest{TB: t}
	service := deduptest.New(test)
	service.Topic("orders", deduptest.Policy{OnFailure: "held"})
	service.Topic("orders", deduptest.Policy{Lease: 30})
	service.Resolve("orders", "pay", "a", "retry")
	service.Advance(-time.Second)
	equal(t, strings.Join(test.failures, "\n"), `deduptest: /v1/topics/orders: on_failure must be one of retry, hold
deduptest: /v1/topics/orders: lease_ms must be an integer from 1000 to 86400000
deduptest: /v1/topics/orders/records/resolve: this key has no claim that the call could end
deduptest: Advance cannot move the clock back by 1s`)
}

func TestKeyIsVerifiedAfterTwoMinutes(t *testing.T) {
	service := deduptest.New(t)
	service.Topic("orders", deduptest.Policy{OnFailure: "hold"})
	verify := dedup.Verify(func(context.Context, dedup.Key) (dedup.Verified, error) { return dedup.NotHappened(), nil })
	_, err := once(service.Client, func(context.Context, dedup.Work) (int, error) { return 0, errors.New("reset") }, verify)
	equal(t, errors.Is(err, dedup.ErrHandlerFailed), true)
	service.Advance(time.Minute)
	_, err = once(service.Client, attempt, verify, dedup.WhenBlocked(dedup.ReturnError))
	equal(t, errors.Is(err, dedup.ErrInDoubt), true)
	service.Advance(time.Minute)
	equal(t, must(once(service.Client, attempt, verify)), 2)
}
