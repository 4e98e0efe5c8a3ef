package deduptest

import (
	"cmp"
	"fmt"
	"math/rand/v2"
)

// The service's regions and instances do not exist here.
const place = "memory"

// A decider decides the checks, or the claims, of one request.
type decider struct {
	*topic
	isCheck    bool
	generation int
}

// defaultable lists the fields that a batch can set for all its items.
func (d decider) defaultable() []string {
	if d.isCheck {
		return []string{"group", "window_ms"}
	}
	return []string{"group", "window_ms", "owner", "lease_ms"}
}

func (d decider) parse(body any) (object, *problem) {
	optional := append(d.defaultable(), "request_id", "fingerprint", "sent_at")
	if !d.isCheck {
		optional = append(optional, "wait_ms", "verify", "verify_after_ms")
	}
	request, p := parse(body, []string{"key"}, optional...)
	if request.has("sent_at") {
		request["sent_at"], p = parseSentAt(request["sent_at"])
	}
	if p != nil {
		return nil, p
	}
	return object{"request_id": randomID()}.add(request), cmp.Or(d.checkLease(request), d.checkVerify(request))
}

func (d decider) decide(request object, now int64, mayReplay bool) object {
	r, judged := d.records[slotOf(request)], request
	if !mayReplay {
		judged = object{"fingerprint": request["fingerprint"]}
	}
	kind := d.judge(r, now, judged, d.isCheck)
	isGranted := kind == firstNew || kind == firstNextAttempt
	windowMS, leaseMS := request.number("window_ms", d.windowMS), request.number("lease_ms", d.leaseMS)
	body := object{"verdict": kind, "certainty": "exact", "tier": "warm", "home_region": place, "served_by": place}
	body.add(object{"key": request["key"], "request_id": request["request_id"]})
	if sent, ok := request["sent_at"].(int64); ok && kind == firstNew && now >= sent+windowMS {
		return body.add(object{"verdict": "outside_window", "first_until": timeText(sent + windowMS)})
	}
	if isGranted {
		r = d.grant(request, kind, now, windowMS)
	}
	if !d.isCheck && (isGranted || kind == firstReplay) && now >= r.ends {
		r.ends = now + min(leaseMS, windowMS)
	}

	body["first_seen_at"] = timeText(r.firstSeen)
	if kind == "mismatch" {
		return body
	}
	body.add(object{"fence": r.fence, "attempt": r.attempt, "expires_at": timeText(d.expiry(r, now))})
	if !isGranted {
		body["fingerprint_checked"] = request.has("fingerprint") && r.fingerprint != ""
	}
	switch kind {
	case firstNew, firstNextAttempt, firstReplay:
		return body.add(d.firstFields(r, !isGranted, leaseMS, now))
	case "duplicate":
		return body.add(d.duplicateFields(r))
	case inProgress:
		return body.add(object{"lease_ms_left": r.ends - now, "retry_after_ms": min(r.ends-now, 1000)}).addTexts(texts{"owner": r.owner})
	}
	if body.add(previousField(r)); kind == inDoubt && request["verify"] == true {
		return d.verify(r, request, body, now)
	}
	return body
}

func (d decider) grant(request object, kind string, now, windowMS int64) *record {
	r := &record{
		keyID: randomID(), fence: d.nextFence(), state: inProgress, attempt: 1,
		firstSeen: now, expires: min(now+windowMS, forever), ends: now, isCheck: d.isCheck,
		requestID: request.text("request_id"), fingerprint: request.text("fingerprint"), owner: request.text("owner"),
	}
	if d.isCheck {
		r.state = done
	}
	at := slotOf(request)
	if stored := d.records[at]; stored != nil {
		r.keyID = stored.keyID
		if kind == firstNextAttempt {
			r.replaced, r.attempt = stored, stored.attempt+1
		}
	}
	d.records[at], d.slots[r.keyID] = r, at
	return r
}

func (d decider) firstFields(r *record, isReplay bool, leaseMS, now int64) object {
	fields := object{"verdict": "first", "replayed": isReplay}
	// A check keeps nothing about the attempt before it.
	if !d.isCheck || !isReplay {
		fields.add(previousField(r.replaced))
	}
	if !d.isCheck {
		fields.add(d.tokenFields(r)).add(d.leaseFields(r, leaseMS, now))
	}
	return fields
}

func (d decider) tokenFields(r *record) object {
	return object{"claim_token": r.keyID + "." + r.tokenFence(), "fence": r.tokenFence(), "key_id": r.keyID, "generation": d.generation}
}

func (d decider) duplicateFields(r *record) object {
	fields := object{"outcome": r.outcome(), "completed_at": timeText(r.ends)}.addTexts(texts{"inbox_receipt": r.inboxReceipt})
	if r.result != nil && r.result.isTooLarge {
		fields["result_omitted"] = true
	} else if r.result != nil {
		fields["result"] = r.result.body
	}
	if r.inboxReceipt != "" && !d.isCheck {
		fields["generation"] = d.generation
	}
	return fields
}

func (t *topic) leaseFields(r *record, requestedMS, now int64) object {
	ends := r.ends
	if r.isVerifying() {
		ends = r.verification.ends
	}
	fields := object{"lease_expires_at": timeText(ends), "lease_ms_left": ends - now}
	if t.expiry(r, now) != forever && requestedMS > r.windowMS() {
		fields["lease_cut"] = true
	}
	return fields
}

func previousField(r *record) object {
	// An operator's retry resets the attempt to 0.
	if r == nil || r.attempt == 0 {
		return nil
	}
	previous := object{"attempt": r.attempt, "ended": "lapsed", "at": timeText(r.ends)}
	if r.state == released || r.failed {
		previous["ended"] = released
	}
	return object{"previous": previous.addTexts(texts{"owner": r.owner, "note": r.note})}
}

func randomID() string { return fmt.Sprintf("%016x%016x", rand.Uint64(), rand.Uint64()) }
