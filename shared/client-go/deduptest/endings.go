package deduptest

import (
	"net/http"
	"reflect"
	"strings"
)

// The required and the optional fields of each operation on a claim.
var endingFields = map[string]struct{ required, optional []string }{
	"complete": {[]string{"claim_token", "outcome"}, []string{"result", "inbox_receipt"}},
	"release":  {[]string{"claim_token"}, []string{"kind", "note"}},
	"extend":   {[]string{"claim_token"}, []string{"lease_ms", "note", "not_happened"}},
}

// end completes, releases or extends a claim.
func (e *engine) end(operation string, body any, now int64) (answer object, p *problem) {
	request, result, p := parseEnding(operation, body)
	if p != nil {
		return nil, p
	}
	keyID, fence, _ := strings.Cut(request.text("claim_token"), ".")
	t, r := e.find(keyID)
	if r == nil {
		return nil, invalid("/claim_token", "was not issued by this InMemoryDedup")
	}
	if p := t.checkLease(request); p != nil {
		return nil, p
	}
	isRunning := r.state == inProgress || r.isVerifying()
	isRepeat := (r.state == done && operation == "complete") || (r.state != done && operation == "release")
	switch isOwner := r.tokenFence() == fence; {
	case !isOwner || !(isRunning || isRepeat):
		more := object{"state": r.state, "attempt": r.attempt, "fence": r.fence}
		if isOwner {
			more["fence"] = fence
		}
		return nil, conflict("lease-lost", "the claim has ended, or another worker has taken over", more)
	case operation == "release":
		answer = t.release(r, request, now)
	case operation == "extend":
		answer, p = t.extend(r, request, now)
	default:
		answer, p = t.complete(r, request, result, now)
	}
	if p != nil {
		return nil, p
	}
	return answer.add(object{"replayed": !isRunning, "expires_at": timeText(t.expiry(r, now))}), nil
}

func parseEnding(operation string, body any) (request object, r *result, p *problem) {
	if request, p = parse(body, endingFields[operation].required, endingFields[operation].optional...); p == nil {
		r, p = parseResult(request)
	}
	if p != nil {
		// A client repeats the request without this field, because the claim is still open.
		if name, _, _ := strings.Cut(strings.TrimPrefix(p.pointer, "/"), "/"); name == "result" || name == "note" {
			p.more = object{"retry_without": name}
		}
	} else if request.has("inbox_receipt") && request["outcome"] == "failed" {
		p = invalid("/inbox_receipt", "is not allowed with outcome failed")
	}
	return request, r, p
}

func (e *engine) find(keyID string) (*topic, *record) {
	for _, t := range e.topics {
		if at, ok := t.slots[keyID]; ok {
			return t, t.records[at]
		}
	}
	return nil, nil
}

func conflict(code, detail string, more object) *problem {
	return &problem{status: http.StatusConflict, code: code, detail: detail + "; nothing was changed", more: more}
}

func (t *topic) complete(r *record, request object, result *result, now int64) (object, *problem) {
	failed := request["outcome"] == "failed"
	if r.state != done {
		r.fence = r.tokenFence()
		t.finish(r, failed, result, now)
		r.inboxReceipt = strings.ToLower(request.text("inbox_receipt"))
	} else if r.failed != failed || !reflect.DeepEqual(r.result, result) {
		more := object{"state": done, "outcome": r.outcome(), "fence": r.fence}
		return nil, conflict("already-completed", "the claim was already completed with a different outcome or result", more)
	}
	answer, hasExpired := object{"state": done, "result_stored": false}, now >= r.expires
	if hasExpired {
		answer["remembered"] = false
	}
	switch {
	case result == nil:
	case hasExpired:
		answer["result_reason"] = "window-ended"
	case result.isTooLarge:
		answer["result_reason"] = "too-large"
	default:
		answer["result_stored"] = true
	}
	return answer, nil
}

func (t *topic) finish(r *record, failed bool, result *result, now int64) {
	t.restartWindowIfHeld(r, now)
	r.state, r.ends, r.failed, r.result, r.owner, r.note = done, now, failed, result, "", ""
}

func (t *topic) release(r *record, request object, now int64) object {
	switch kind, note := request.textOr("kind", "failed"), request.textOr("note", r.note); {
	case r.isVerifying():
		r.verification.isOpen, r.verification.ends = false, now
	case r.state != inProgress:
	case kind == "not_started":
		r.restore(now)
	case kind == "failed" && t.onFailure == "hold":
		r.state, r.failed, r.ends, r.note = inDoubt, true, now, note
	default:
		t.restartWindowIfHeld(r, now)
		r.state, r.ends, r.note = released, now, note
	}
	if r.failed || (r.state == inDoubt && t.onFailure == "hold") {
		return object{"state": inDoubt}
	}
	return object{"state": released}
}

// restore undoes the attempt. The fence stays, so that earlier tokens remain invalid.
func (r *record) restore(now int64) {
	earlier := r.replaced
	r.state = released
	if earlier == nil {
		r.attempt, r.ends, r.expires, r.owner, r.note = 0, now, min(r.expires, now), "", ""
		return
	}
	if earlier.isOpen() {
		r.state, r.failed = inDoubt, earlier.failed
	}
	r.attempt, r.ends, r.fingerprint, r.owner, r.note = earlier.attempt, earlier.ends, earlier.fingerprint, earlier.owner, earlier.note
}

func (t *topic) extend(r *record, request object, now int64) (object, *problem) {
	ends := now + min(request.number("lease_ms", t.leaseMS), r.windowMS())
	if r.isVerifying() && request["not_happened"] == true {
		if p := t.startNextAttempt(r, now); p != nil {
			return nil, p
		}
	}
	if r.isVerifying() {
		r.verification.ends = ends
	} else {
		r.ends, r.note = ends, request.textOr("note", r.note)
	}
	return object{"state": r.state}.add(t.leaseFields(r, request.number("lease_ms", 0), now)), nil
}
