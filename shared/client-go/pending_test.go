package dedup

import (
	"context"
	"testing"
)

func TestUnrecordedKeyDoesNotRunAgainAfterItsLeaseExpires(t *testing.T) {
	f := setUp(t, nil)
	result := must(f.withShortLease("k", func(context.Context, Work) (string, error) {
		f.intercept("/v1/claims/", outage)
		return "paid", nil
	}))
	f.equal(result.Recorded, false)
	f.awaitState("k", "lapsed")
	f.failed(errOf(f.once("k", f.mustNotRun)), ErrNotStarted, Hold)
	f.intercept("", forward)
	f.equal(must(must(f.once("k", f.mustNotRun)).Value()), "paid")
}

func TestCloseReportsOrRecordsPendingCompletions(t *testing.T) {
	f := setUp(t, nil)
	f.intercept("/complete", outage)
	f.equal(summary(f.batch(background, []string{"a", "b"}, echo)), "first first")
	f.failed(f.client.Close(background), ErrUnrecorded, Hold)
	f.failed(errOf(f.once("c", f.mustNotRun)), ErrClosed, Stop)
	f.intercept("", forward)
	f.equal(f.client.Close(background), nil)
	f.equal(f.states("a", "b"), "done done")
}

func TestTooManyPendingCompletionsHoldNewClaims(t *testing.T) {
	f := setUp(t, nil)
	for _, key := range numbered("k", pendingMax) {
		f.client.pending[recordID{key: key}] = &lease{}
	}
	f.failed(errOf(f.once("new", f.mustNotRun)), ErrNotStarted, Hold)
	clear(f.client.pending)
	f.equal(errOf(f.once("new", echo)), nil)
}
