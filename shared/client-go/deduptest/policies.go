package deduptest

import (
	"encoding/json"
	"fmt"
	"regexp"
)

// Only the defaults of these settings are supported.
var fixedSettings = object{
	"keep_key": "open", "keys": "any", "token_lifetime_ms": json.Number("1800000"), "mode": "enforce", "consistency": "strong",
}

var putQuery = regexp.MustCompile(`^(?:free_unfinished=(\d{1,10}))?$`)

func (t *topic) put(body any, query string, now int64) (object, *problem) {
	given, next, p := parsePolicy(body)
	if p != nil {
		return nil, p
	}
	match := putQuery.FindStringSubmatch(query)
	if match == nil {
		return nil, unsupported("the query " + query)
	}
	if t.onFailure == "hold" && !given.has("on_failure") {
		detail := `the topic has on_failure "hold", which this update omits; set on_failure to "hold" or "retry"`
		return nil, conflict("hold-omitted", detail, object{"pointer": "/on_failure"})
	}
	if t.onFailure == "hold" && given["mode"] == "observe" {
		detail := `the topic has on_failure "hold", and in observe mode its completed and running work would run again`
		return nil, conflict("hold-enforced", detail, object{"pointer": "/mode"})
	}
	for name, value := range fixedSettings {
		if given.has(name) && given[name] != value {
			return nil, unsupported(fmt.Sprintf("the policy %s: %v", name, given[name]))
		}
	}
	answer := object{"homes": object{place: "applied"}}
	if doubtful, exhausted := t.countFreed(next, now); doubtful+exhausted > 0 {
		answer["unfinished"] = object{inProgress: 0, inDoubt: doubtful, "exhausted": exhausted}
		if mayFree, _ := asInteger(json.Number(match[1])); doubtful+exhausted > mayFree {
			detail := fmt.Sprintf("the update would free %[1]d held keys; resolve them first, or set free_unfinished=%[1]d", doubtful+exhausted)
			return nil, conflict("unfinished-claims", detail, object{"unfinished": answer["unfinished"]})
		}
	}
	supported := t.policy
	supported.onFailure, supported.maxAttempts = next.onFailure, next.maxAttempts
	if next != supported && len(t.records) > 0 {
		return nil, unsupported("changing a topic that has keys, except for on_failure and max_attempts (declare it before its first use)")
	}
	if t.onFailure != "hold" {
		t.holdFrom = now
	}
	if next != t.policy || t.version == 0 {
		t.policy, t.version = next, t.version+1
	}
	return answer.add(object{"version": t.version}), nil
}

// countFreed counts the held keys that would run again under the next policy.
func (t *topic) countFreed(next policy, now int64) (doubtful, exhausted int64) {
	hasMoreAttempts := next.maxAttempts == 0 || next.maxAttempts > t.maxAttempts
	for _, r := range t.records {
		switch verdict := t.judge(r, now, nil, false); {
		case verdict == inDoubt && next.onFailure != "hold":
			doubtful++
		case verdict == "exhausted" && hasMoreAttempts:
			exhausted++
		}
	}
	return doubtful, exhausted
}

func parsePolicy(body any) (given object, next policy, p *problem) {
	optional := []string{"lease_ms", "lease_max_ms", "max_attempts", "on_failure", "default_region", "pinned_region"}
	for name := range fixedSettings {
		optional = append(optional, name)
	}
	if given, p = parse(body, []string{"window_ms"}, optional...); p != nil {
		return nil, next, p
	}
	if given.has("default_region") && given.has("pinned_region") {
		return nil, next, invalid("/pinned_region", "cannot be combined with default_region; set one of them")
	}
	next = defaultPolicy
	next.defaultRegion, next.pinnedRegion = given.text("default_region"), given.text("pinned_region")
	next.windowMS, next.maxAttempts = given.number("window_ms", 0), given.number("max_attempts", 0)
	next.leaseMaxMS = given.number("lease_max_ms", next.leaseMaxMS)
	next.leaseMS = given.number("lease_ms", min(next.leaseMS, next.leaseMaxMS))
	next.onFailure = given.textOr("on_failure", next.onFailure)
	return given, next, next.checkLease(given)
}

func (t *topic) get(name string) object {
	version := max(t.version, 1)
	body := object{
		"topic": name, "version": version, "homes": object{place: version},
		"window_ms": t.windowMS, "lease_ms": t.leaseMS, "lease_max_ms": t.leaseMaxMS,
		"max_attempts": t.maxAttempts, "on_failure": t.onFailure,
	}
	if t.windowMS == forever {
		body["window_ms"] = "forever"
	}
	return body.add(fixedSettings).addTexts(texts{"default_region": t.defaultRegion, "pinned_region": t.pinnedRegion})
}
