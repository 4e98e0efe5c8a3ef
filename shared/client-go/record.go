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
	// A consumer must acknowledge finished work within the grace period of a deploy.
	defaultCompletionWait = 4 * time.Second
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
		if it.err == nil || isClaimOver(it.err) || it.response.Problem.rejectsClaimToken() {
			leases[i].ended.Store(true)
		}
	}
	return items
}

// complete sends the leases' completions, and logs those that the service rejects for good.
func (c *Client) complete(ctx context.Context, leases []*lease, limit time.Duration) []*item {
	items := c.end(ctx, operation{path: "/v1/claims/complete", limit: limit, awaitToken: true}, leases)
	for i, it := range items {
		if it.err.Is(ErrLeaseLost) || it.response.Problem.rejectsClaimToken() {
			c.warn(ctx, "a completion was rejected, so the handler may run again", leases[i].id, it.err, "outcome", leases[i].ending.Outcome)
		}
	}
	return items
}

// dropRejectedPart reports whether it removed the result or note from a rejected request.
// Neither must keep the claim open.
func (c *Client) dropRejectedPart(ctx context.Context, id recordID, it *item) bool {
	p := it.response.Problem
	if p == nil || it.err.Advice != Stop || p.Status == http.StatusUnauthorized || p.Status == http.StatusNotFound || p.rejectsClaimToken() {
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
	deadline := time.Now().Add(r.client.completionWait) // the wait for a slot counts too
	r.slots <- struct{}{}
	defer func() { <-r.slots }()
	r.mu.Lock()
	leases := r.queue
	r.queue = nil
	r.mu.Unlock()
	for i, it := range r.client.complete(ctx, leases, max(time.Until(deadline), attemptMin)) {
		l := leases[i]
		if l.endErr = it.err; it.err.Is(ErrLeaseLost) {
			r.lostLease.Store(true)
		} else if l.isOpen() {
			// If the process dies before a retry succeeds, this line is the only record that the work is done.
			r.client.warn(ctx, "the handler finished, but its completion is not recorded yet", l.id, it.err, "outcome", l.ending.Outcome)
		}
	}
	r.client.recordLater(ctx, filter(leases, (*lease).isOpen))
}

// drain returns when every completion has been recorded, or has its endErr and is retried in the background.
func (r *recorder) drain(ctx context.Context) {
	if r.timer != nil && r.timer.Stop() {
		r.flush(ctx)
	}
	r.flushes.Wait()
}
