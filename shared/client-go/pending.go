package dedup

import (
	"context"
	"time"
)

const (
	pendingMax        = 10_000
	pendingLifetime   = 10 * time.Minute
	pendingRetryDelay = time.Second

	completionTooLate = "a completion came too late, so the handler may run again"
)

// recordLater retries completions in the background, and renews their leases meanwhile.
func (c *Client) recordLater(ctx context.Context, leases []*lease) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, l := range leases {
		c.pending[l.id] = l
	}
	if len(leases) == 0 || c.open.Err() != nil {
		return
	}
	c.background.Add(1)
	go func() {
		defer c.background.Done()
		ctx, cancel := context.WithTimeout(ctx, pendingLifetime)
		defer cancel()
		defer context.AfterFunc(c.open, cancel)()
		defer c.startRenewal(ctx, leases)()
		for len(leases) > 0 && sleep(ctx, pendingRetryDelay) {
			leases = c.recordPending(ctx, leases)
		}
		for _, l := range leases {
			if c.open.Err() == nil { // otherwise Close takes over
				c.warn(ctx, "gave up on a completion, so the handler may run again", l.id, l.endErr, "outcome", l.ending.Outcome)
				c.removePending(l)
			}
		}
	}()
}

// recordPending sends delayed completions, and returns those that are still unrecorded.
func (c *Client) recordPending(ctx context.Context, leases []*lease) (left []*lease) {
	for i, it := range c.end(ctx, completeOperation, leases) {
		if it.err.Is(ErrLeaseLost) {
			c.warn(ctx, completionTooLate, leases[i].id, it.err, "outcome", leases[i].ending.Outcome)
		}
		if leases[i].isOpen() {
			left = append(left, leases[i])
		} else {
			c.removePending(leases[i])
		}
	}
	return left
}

func (c *Client) removePending(l *lease) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pending[l.id] == l {
		delete(c.pending, l.id)
	}
}

// recordEarlier sends the delayed completions of these keys, and holds the claims if that fails.
// A claim would otherwise take over the expired lease and run the finished handler again.
func (c *Client) recordEarlier(ctx context.Context, s scope, claims []*item) {
	var earlier []*lease
	c.mu.Lock()
	for _, it := range claims {
		if l := c.pending[s.id(it.request.Key)]; l != nil && it.err == nil {
			earlier = append(earlier, l)
		}
	}
	c.mu.Unlock()
	c.recordPending(ctx, earlier)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, it := range claims {
		if it.err == nil && (len(c.pending) >= pendingMax || c.pending[s.id(it.request.Key)] != nil) {
			it.err = newError(ErrNotStarted, "earlier completions must be recorded first", ctx.Err())
		}
	}
}
