package dedup

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

const (
	flushDelay         = 50 * time.Millisecond
	flushesInFlightMax = 4
	// Releases and withdrawals get little time, because the lease expires anyway.
	cleanupLimit = 5 * time.Second
)

var (
	completeOperation = operation{path: "/v1/claims/complete", awaitToken: true}
	releaseOperation  = operation{path: "/v1/claims/release", limit: cleanupLimit}
)

// end sends the leases' completions or releases, and returns one item for each.
func (c *Client) end(ctx context.Context, op operation, leases []*lease) []*item {
	items := make([]*item, len(leases))
	for i, l := range leases {
		items[i] = &item{request: l.ending}
	}
	for unsent := items; len(unsent) > 0; {
		c.send(ctx, op, unsent)
		unsent = nil
		for i, it := range items {
			if c.dropRejectedPart(ctx, leases[i].id, it) {
				unsent = append(unsent, it)
			}
		}
	}
	for i, it := range items {
		if it.response.ResultReason == "too-large" {
			c.warn(ctx, "duplicates will not get the result", leases[i].id, "it is too large")
		}
		if it.err == nil || isClaimOver(it.err) {
			leases[i].ended.Store(true)
		} else if op == releaseOperation {
			c.warn(ctx, "a key could not be released, so its lease will expire", leases[i].id, it.err)
		}
	}
	return items
}

// dropRejectedPart reports whether it removed the result or note from a rejected request.
// Neither must keep the claim open.
func (c *Client) dropRejectedPart(ctx context.Context, id recordID, it *item) bool {
	p := it.response.Problem
	if p == nil || it.err.Advice != Stop || p.Status == http.StatusUnauthorized {
		return false
	}
	if it.request.Result == nil && it.request.Note == "" {
		return false
	}
	c.warn(ctx, "repeating a rejected request without its result or note", id, it.err)
	it.request.Result, it.request.Note = nil, ""
	return true
}

// A recorder sends a batch's completions while later handlers run, so that a crash repeats few of them.
type recorder struct {
	client    *Client
	slots     chan struct{}
	flushes   sync.WaitGroup
	lostLease atomic.Bool

	mu    sync.Mutex
	queue []*lease
	timer *time.Timer
}

func (r *recorder) add(ctx context.Context, l *lease) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.queue = append(r.queue, l); len(r.queue) == 1 {
		r.flushes.Add(1)
		r.timer = time.AfterFunc(flushDelay, func() { r.flush(ctx) })
	}
}

func (r *recorder) flush(ctx context.Context) {
	defer r.flushes.Done()
	r.slots <- struct{}{}
	defer func() { <-r.slots }()
	r.mu.Lock()
	leases := r.queue
	r.queue = nil
	r.mu.Unlock()
	for i, it := range r.client.end(ctx, completeOperation, leases) {
		// If the process dies before its batch ends, these lines are the only record that the work is done.
		l := leases[i]
		if l.endErr = it.err; it.err.Is(ErrLeaseLost) {
			r.lostLease.Store(true)
			r.client.warn(ctx, completionTooLate, l.id, it.err, "outcome", l.ending.Outcome)
		} else if l.isOpen() {
			r.client.warn(ctx, "the handler finished, but its completion is not recorded yet", l.id, it.err, "outcome", l.ending.Outcome)
		}
	}
}

// drain returns when every completion has been recorded or has its endErr.
func (r *recorder) drain(ctx context.Context) {
	if r.timer != nil && r.timer.Stop() {
		r.flush(ctx)
	}
	r.flushes.Wait()
}
