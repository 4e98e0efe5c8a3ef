package dedup

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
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

type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

func TestUnrecordedCompletionIsLoggedWhileItsBatchRuns(t *testing.T) {
	leaseLost := func(*http.Request) (*http.Response, error) { return respond(409, `{"code":"lease-lost"}`) }
	for name, failure := range map[string]transport{"outage": outage, "lease lost": leaseLost} {
		t.Run(name, func(t *testing.T) {
			f := setUp(t, nil)
			log := make(logLines, 100)
			f.client.config.Logger = slog.New(slog.NewTextHandler(log, nil))
			f.intercept("/complete", failure)
			calls := 0
			f.batch(background, []string{"a", "b"}, func(context.Context, Work) (string, error) {
				if calls++; calls == 2 {
					f.await("the first key is logged", func() bool { return len(log) > 0 })
				}
				return "", nil
			}, WithGroup("billing"))
			f.await("a key is logged", func() bool { return len(log) > 0 })
			line := <-log
			f.equal(strings.Contains(line, "topic="+f.topic+" group=billing key=a "), true)
			f.equal(strings.Contains(line, "outcome=succeeded"), true)
		})
	}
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
