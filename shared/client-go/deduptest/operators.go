package deduptest

import "net/http"

// An operatorAction is a resolution of one attempt, or with an empty "as", its forced release.
type operatorAction struct {
	slot
	as, fence string
}

func (t *topic) lookUp(body any, now int64) (object, *problem) {
	request, p := parse(body, []string{"key"}, "group")
	if p != nil {
		return nil, p
	}
	at := slotOf(request)
	home := object{"state": t.stateOf(t.records[at], now), "at": timeText(now)}
	if r := t.records[at]; r != nil {
		details := object{
			"expires_at": timeText(t.expiry(r, now)), "segment": place, "fence": r.fence, "attempt": r.attempt, "one_shot": r.isCheck,
			"first_seen_at": timeText(r.firstSeen), "ends_at": timeText(r.ends), "has_fingerprint": r.fingerprint != "",
		}
		if r.state == done {
			details["outcome"] = r.outcome()
		}
		if r.result != nil && !r.result.isTooLarge {
			details["result"] = r.result.body
		}
		if v := r.verification; r.hasActiveVerifier(now) {
			lease := object{"caller": "anonymous", "lease_expires_at": timeText(v.ends), "lease_ms_left": v.ends - now}
			details["verification"] = lease.addTexts(texts{"owner": v.owner})
		}
		home["record"] = details.addTexts(texts{"owner": r.owner, "note": r.note})
	}
	return object{"key": at.key, "group": at.group, "home_region": place, "served_by": place, "caches": []any{}, "home": home}, nil
}

func (t *topic) stateOf(r *record, now int64) string {
	switch kind := t.judge(r, now, nil, false); {
	case r == nil:
		return "absent"
	case kind == firstNew:
		return "expired"
	case kind == firstNextAttempt && r.isOpen():
		return inProgress
	case kind == firstNextAttempt || kind == "duplicate":
		return r.state
	default:
		return kind
	}
}

// lastForgotten reports nothing, because no key can be forgotten here.
func lastForgotten(body any) (object, *problem) {
	request, p := parse(body, []string{"keys"}, "group")
	if p != nil {
		return nil, p
	}
	keys, ok := request["keys"].([]any)
	if !ok {
		return nil, invalid("/keys", "must be an array")
	}
	return object{"results": make([]struct{}, len(keys))}, nil
}

func (t *topic) resolve(body any, now int64) (object, *problem) {
	request, p := parse(body, []string{"key", "reason", "as"}, "group", "fence", "result", "force")
	if p != nil {
		return nil, p
	}
	result, p := parseResult(request)
	if p != nil {
		return nil, p
	}
	if result != nil && request["as"] == "retry" {
		return nil, invalid("/result", "is not allowed when resolving as retry")
	}
	return t.override(request, result, now)
}

func (t *topic) forceRelease(body any, now int64) (object, *problem) {
	request, p := parse(body, []string{"key", "reason"}, "group", "fence")
	if p != nil {
		return nil, p
	}
	return t.override(request, nil, now)
}

// override applies an operator's action. The key's new fence ends the owner's token.
func (t *topic) override(request object, result *result, now int64) (object, *problem) {
	at, action := slotOf(request), request.text("as")
	if earlier := t.applied[operatorAction{at, action, request.text("fence")}]; earlier != nil {
		return object{"replayed": true}.add(earlier), nil
	}
	r := t.records[at]
	if p := t.checkEndable(r, request, now); p != nil {
		return nil, p
	}
	answer := object{"key": at.key, "group": at.group, "home_region": place, "attempt": r.attempt, "fence": r.fence}
	answer.addTexts(texts{"owner": r.owner})
	if action == "succeeded" || action == "failed" {
		t.finish(r, action == "failed", result, now)
		answer["outcome"] = action
	} else {
		t.restartWindowIfHeld(r, now)
		r.state, r.ends, r.failed = released, now, false
	}
	if action == "retry" {
		r.attempt = 0
	} else if action == "" && t.onFailure == "hold" {
		r.state = inDoubt
	}
	answer["state"] = r.state
	t.applied[operatorAction{at, action, r.fence}] = answer
	r.fence = t.nextFence()
	return answer, nil
}

func (t *topic) checkEndable(r *record, request object, now int64) *problem {
	state, verdict, isResolve := t.stateOf(r, now), t.judge(r, now, nil, false), request.has("as")
	if verdict != firstNew {
		state = r.state
	}
	needsFence := request["as"] == "retry" || request["as"] == "failed"
	switch {
	case state != inProgress && state != inDoubt && (state != released || !isResolve):
		detail := "this key has no claim that the call could end"
		return &problem{status: http.StatusNotFound, code: "record-not-found", detail: detail, more: object{"state": state}}
	case request.textOr("fence", r.fence) != r.fence:
		detail := "the key has changed since it had this fence, so look it up again"
		return conflict("fence-differs", detail, object{"pointer": "/fence"})
	case isResolve && verdict == inProgress && request["force"] != true:
		detail := "the key's lease is active, so its work may still be running; wait for it, or stop its owner and set force"
		return conflict("unfinished-claims", detail, object{"state": verdict})
	case isResolve && r.hasActiveVerifier(now) && request["force"] != true:
		detail := "a consumer is verifying the key, and its lease is active; wait for its result, or stop it and set force"
		return conflict("unfinished-claims", detail, object{"state": inDoubt, "verifying": true})
	case needsFence && !request.has("fence") && (verdict == inProgress || verdict == inDoubt || verdict == "exhausted"):
		detail := "the key is held or running; look it up, check that attempt's work, and set fence"
		return conflict("fence-required", detail, object{"pointer": "/fence"})
	case !isResolve && verdict == inDoubt:
		detail := "the key is in doubt; find out whether its work was done, and resolve it"
		return conflict("unfinished-claims", detail, object{"state": verdict})
	}
	return nil
}
