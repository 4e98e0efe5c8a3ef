package deduptest

const defaultVerifyAfterMS = 120_000

// A verification follows the rules of the service's claims/verify.sql.
type verification struct {
	tokenFence       string // the record takes it only with the verifier's result
	requestID, owner string
	isOpen           bool
	ends             int64 // the end of the lease, or the time of the release
}

// isVerifying reports whether the current token can still end a verification, whose lease may have expired.
func (r *record) isVerifying() bool { return r.state == inDoubt && r.verification.isOpen }

func (r *record) hasActiveVerifier(now int64) bool {
	return r.isVerifying() && now < r.verification.ends
}

// tokenFence returns the fence in the key's latest claim token.
func (r *record) tokenFence() string {
	if r.state == inDoubt && r.verification.tokenFence != "" {
		return r.verification.tokenFence
	}
	return r.fence
}

func (p policy) checkVerify(request object) *problem {
	switch verifies := request["verify"] == true; {
	case !verifies && request.has("verify_after_ms"):
		return invalid("/verify_after_ms", "requires verify")
	case verifies && p.onFailure != "hold":
		return invalid("/verify", "requires on_failure: hold, because this topic never has a key in doubt")
	}
	return nil
}

// verify starts a verification if the key has settled, and adds its fields to the verdict in_doubt.
func (d decider) verify(r *record, request, body object, now int64) object {
	last := r.verification
	isReplay := r.hasActiveVerifier(now) && last.requestID == request.text("request_id")
	if !isReplay {
		if dueIn := max(r.ends, last.ends) + request.number("verify_after_ms", defaultVerifyAfterMS) - now; dueIn > 0 {
			return body.add(object{"retry_after_ms": dueIn})
		}
		ends := now + min(request.number("lease_ms", d.leaseMS), r.windowMS())
		r.state, r.fence = inDoubt, d.nextFence()
		r.verification = verification{d.nextFence(), request.text("request_id"), request.text("owner"), true, ends}
		delete(body, "fingerprint_checked")
	}
	return body.add(object{"replayed": isReplay}).add(d.tokenFields(r)).add(d.leaseFields(r, 0, now))
}

// startNextAttempt gives the record the fence of the verifier's token. It returns a problem if the key has no attempts left.
func (t *topic) startNextAttempt(r *record, now int64) *problem {
	verifier := r.verification
	r.fence, r.verification = verifier.tokenFence, verification{}
	replaced := *r
	t.restartWindowIfHeld(r, now)
	r.failed = false
	if t.maxAttempts > 0 && r.attempt >= t.maxAttempts {
		r.state = released
		p := conflict("lease-lost", "", object{"state": released, "attempt": r.attempt, "fence": r.fence})
		p.detail = "the work did not happen, but the key has reached max_attempts; it is now exhausted"
		return p
	}
	r.state, r.attempt, r.replaced = inProgress, r.attempt+1, &replaced
	r.requestID, r.owner, r.note = verifier.requestID, verifier.owner, ""
	r.firstSeen, r.expires = now, max(r.expires, min(now+t.windowMS, forever))
	return nil
}
