"""The REST calls that the real service and each stand-in must answer alike. `transcripts.py` explains ticks."""

import random

from testkit import Json

from transcripts import START, TICK, Call, Fence, SeenFence, Sequence, Ticks, Token

SHORT = Ticks(1)
HOLD = {"on_failure": "hold"}
LASTING = {"window_ms": Ticks(1000), "lease_ms": Ticks(100)}
RESULT = {"status": 201, "media_type": "text/plain", "headers": {"Location": "/a", "etag": "1"}, "body": "9,90 € \0\n"}
RECEIPT = "0123456789abcdef"
LONG_AGO = 1_608_804_000_123


def check(key: object = "k", **fields: object) -> Call:
    return Call("checks", {"key": key, **fields})


def claim(key: object = "k", **fields: object) -> Call:
    return Call("claims", {"key": key, **fields})


def complete(age: int = 0, **fields: object) -> Call:
    return Call("/v1/claims/complete", {"claim_token": Token(age), "outcome": "succeeded", **fields})


def release(age: int = 0, **fields: object) -> Call:
    return Call("/v1/claims/release", {"claim_token": Token(age), **fields})


def extend(age: int = 0, **fields: object) -> Call:
    return Call("/v1/claims/extend", {"claim_token": Token(age), **fields})


def lookup(key: str = "k", **fields: object) -> Call:
    return Call("records/lookup", {"key": key, **fields})


def resolve(action: str, key: str = "k", **fields: object) -> Call:
    return Call("records/resolve", {"key": key, "as": action, "reason": "checked", **fields})


def look_up_and_resolve(action: str, key: str = "k", **fields: object) -> list[Call]:
    return [lookup(key), resolve(action, key, fence=SeenFence(), **fields)]


def force_release(key: str = "k", **fields: object) -> Call:
    return Call("records/force-release", {"key": key, "reason": "stuck", **fields})


def verify(key: object = "k", **fields: object) -> Call:
    return claim(key, **{"verify": True, "verify_after_ms": 0, **fields})


def batch(*calls: Call, **defaults: object) -> Call:
    return Call(f"{calls[0].path}/batch", {"items": [call.body for call in calls], **defaults})


def put(**policy: object) -> Call:
    return Call("", {"window_ms": 60_000, **policy}, "PUT")


def change(free_unfinished: int | None = None, **policy: object) -> Call:
    """Keeps the window and lease of `LASTING`."""
    return Call("", LASTING | policy, "PUT", query="" if free_unfinished is None else f"?free_unfinished={free_unfinished}")


def stored(key: str, result: Json) -> list[Call]:
    return [claim(key), complete(result=result), complete(result=result), claim(key), lookup(key)]


GET = Call("", None, "GET")
WAITING = Call("claims", {"key": "k", "wait_ms": 30_000}, waits=True)

# fmt: off
SEQUENCES = {
    "checks": Sequence([
        lookup(), check(request_id="a"), check(request_id="a"), check(request_id="b"), claim(request_id="a"), lookup(),
        check(group="other"), check(group="default"), check("K"), check("eu:k"), check("€ /#?"), check("f", window_ms="forever"),
        check("f", group=None),
    ]),
    "claims": Sequence([
        claim(request_id="a", owner="me"), claim(request_id="a"), claim(), check(request_id="a"), lookup(), extend(note="half"), lookup(),
        complete(), complete(), complete(outcome="failed"), complete(result=RESULT), release(), extend(), claim(request_id="a"), lookup(),
        claim("f", owner=""), claim("f"), complete(outcome="failed", result=RESULT), claim("f"), check("f"),
    ]),
    "fingerprints": Sequence([
        claim(fingerprint="a", request_id="r"), claim(fingerprint="b", request_id="r"), claim(fingerprint="a"), claim(), release(),
        claim(fingerprint="b"), complete(), claim(fingerprint="a"), claim(fingerprint="b"), check(), check("n"),
        check("n", fingerprint="a"),
    ]),
    "results": Sequence([
        *stored("full", RESULT), *stored("empty", {}), *stored("no-text", {"body": ""}), *stored("binary", {"body_base64": "/wA="}),
        *stored("text", {"body_base64": "4oKs"}), *stored("largest", {"body": "€" * 21_845, "media_type": "a"}),
        *stored("too-large", {"body": "€" * 21_845, "headers": {"a": "b"}, "status": 200}),
    ]),
    "releases": Sequence([
        claim(owner="a"), release(note="one\n"), release(kind="no_effect", note="again"), complete(), extend(), lookup(),
        claim(request_id="r"), claim(request_id="r"), complete(1), extend(note="two"), release(kind="no_effect"), check(request_id="c"),
        check(request_id="c"), release(), lookup(),
    ]),
    "not-started": Sequence([
        claim(), release(kind="not_started"), release(), lookup(), resolve("retry"), claim(owner="a", fingerprint="a"),
        release(note="timeout"), claim(owner="b", fingerprint="b"), release(kind="not_started", note="ignored"), lookup(), claim(),
    ]),
    "not-started-after-a-lapse": Sequence([
        claim(owner="a", fingerprint="a", lease_ms=SHORT), TICK, claim(), release(kind="not_started"), release(), complete(), lookup(),
        claim(fingerprint="b"), claim(),
    ]),
    "takeover": Sequence([
        claim(lease_ms=SHORT, owner="a"), claim("slow", lease_ms=SHORT), claim("retried", lease_ms=SHORT, request_id="r"),
        claim("extended", lease_ms=SHORT), extend(lease_ms=Ticks(2)), TICK, lookup(), claim("extended"), complete(2), claim("slow"),
        claim("retried", lease_ms=SHORT, request_id="r"), claim(), complete(4), extend(4), TICK, claim("extended"),
    ]),
    "windows": Sequence([
        check(), check("longer", window_ms=Ticks(2)), check("forever", window_ms="forever"), claim("late"), claim("released"), release(),
        claim("extended", lease_ms=Ticks(3)), extend(lease_ms=Ticks(3)), TICK, lookup(), check(), check("longer"), check("forever"),
        complete(2, result=RESULT), claim("late"), claim("released"), force_release("extended"), extend(2), claim("extended"), TICK,
        check("longer"),
    ], {"window_ms": SHORT}),
    "hold-lapses": Sequence([
        claim("safe"), release(kind="no_effect"), claim("safe"), claim(lease_ms=SHORT, owner="a", fingerprint="a"),
        claim("slow", lease_ms=SHORT), claim("revived", lease_ms=SHORT), TICK, claim(), claim(fingerprint="b"), check(), lookup(),
        extend(lease_ms=SHORT), claim("revived"), TICK, claim(), complete(1), claim("slow"), *look_up_and_resolve("retry"), claim(),
        force_release("revived"), claim("revived"), *look_up_and_resolve("retry", "revived"), claim("revived"),
    ], HOLD | {"window_ms": Ticks(2)}),
    "held-keys-get-a-new-window": Sequence([
        claim("longer", window_ms=Ticks(4)), claim("shorter", window_ms=SHORT), claim("forever", window_ms="forever"), claim("released"),
        claim("overdue", window_ms=Ticks(2), lease_ms=Ticks(2)), TICK, complete(4), complete(3), complete(2),
        release(1, kind="no_effect"), extend(lease_ms=Ticks(2)), TICK, claim("overdue"), complete(),
    ], HOLD | {"window_ms": Ticks(3), "lease_ms": SHORT}),
    "hold-failures": Sequence([
        claim(request_id="r", fingerprint="a"), release(note="reset"), release(), complete(), claim(request_id="r"), claim(fingerprint="b"),
        lookup(), claim("n"), release(kind="no_effect"), claim("n"), TICK, claim(), resolve("succeeded", result=RESULT), claim(), TICK,
        claim(),
    ], HOLD | {"window_ms": SHORT}),
    "verifications": Sequence([
        verify(owner="a", fingerprint="a"), verify(), release(note="reset"), claim(verify=True), verify(fingerprint="b"),
        verify(owner="b", request_id="r"), verify(request_id="r"), verify(), claim(), lookup(), extend(), release(kind="no_effect"),
        release(), extend(not_happened=True), verify(owner="c"), extend(not_happened=True), extend(not_happened=True), claim(), lookup(),
        release(kind="not_started"), verify(), extend(not_happened=True), release(), verify(), complete(result=RESULT),
        complete(result=RESULT), verify(),
        claim("last"), release(), verify("last"), extend(not_happened=True), release(), verify("last"), extend(not_happened=True),
        verify("last"), claim("operator"), release(), verify("operator"), *look_up_and_resolve("retry", "operator", force=True),
        extend(not_happened=True), verify("operator"), batch(verify("new")), verify(verify=False), verify(verify_after_ms=86_400_001),
    ], HOLD | {"max_attempts": 2}),
    "verifications-after-a-lapse": Sequence([
        claim(lease_ms=SHORT), TICK, verify(verify_after_ms=Ticks(3)), TICK, verify(verify_after_ms=SHORT, lease_ms=SHORT), complete(1),
        TICK, verify(), extend(1, not_happened=True), release(), verify(), complete(), claim(),
    ], HOLD | {"window_ms": Ticks(2)}),
    "a-fence-names-one-attempt": Sequence([
        claim(), release(), verify(request_id="r"), lookup(), verify(request_id="r"), claim(), complete(1), extend(not_happened=True),
        lookup(), release(), resolve("retry", fence=SeenFence(1)), verify(), release(), release(), complete(), extend(), lookup(),
        resolve("retry", fence=Fence()), verify(), lookup(), complete(), lookup(), claim(),
        claim("last"), release(), verify("last"), extend(not_happened=True), release(), verify("last"), lookup("last"),
        extend(not_happened=True), release(), resolve("retry", "last", fence=SeenFence()), lookup("last"),
    ], HOLD | {"max_attempts": 2}),
    "the-attempt-after-a-verification-starts-anew": Sequence([
        claim(), release(), claim("longer", window_ms=Ticks(5)), release(), claim("shorter", window_ms=SHORT), release(),
        claim("forever", window_ms="forever"), release(), TICK,
        *(call for key in ["k", "longer", "shorter", "forever"] for call in [
            verify(key), extend(not_happened=True, lease_ms=Ticks(4)), lookup(key), extend(lease_ms=Ticks(9)),
        ]),
        release(kind="not_started"), lookup("forever"), verify("forever"), extend(not_happened=True), release(), TICK, verify("forever"),
        extend(not_happened=True), lookup("forever"),
    ], HOLD | {"window_ms": Ticks(3), "lease_ms": SHORT, "max_attempts": 2}),
    "operators-see-a-verification": Sequence([
        claim(owner="a"), release(), verify(owner="b"), lookup(), resolve("retry"), resolve("succeeded"), resolve("retry", fence=Fence()),
        resolve("retry", fence=SeenFence()), force_release(), resolve("retry", force=True), release(), lookup(), verify(), lookup(),
        resolve("succeeded", force=True), complete(), lookup(), claim("slow"), release(), verify("slow", lease_ms=SHORT), TICK,
        *look_up_and_resolve("failed", "slow"), complete(),
    ], HOLD),
    "freeing-a-held-key-needs-its-fence": Sequence([
        claim(), resolve("retry"), resolve("retry", force=True), resolve("failed", force=True), release(), resolve("retry"),
        resolve("failed"), resolve("retry", fence=Fence()), resolve("retry"), claim(), release(kind="no_effect"), resolve("retry"),
        resolve("failed", force=True), claim(), resolve("succeeded"), claim("running"), resolve("succeeded", "running", force=True),
    ], HOLD | {"max_attempts": 1}),
    "force-release-on-a-hold-topic": Sequence([
        claim(owner="a"), extend(note="n"), force_release(fence=Fence()), force_release(fence=Fence()), lookup(), claim(), complete(),
        release(), force_release(), resolve("retry", fence=Fence()), claim("other"), force_release("other"), TICK, verify(),
        extend(not_happened=True), force_release(), lookup(), claim("other"), *look_up_and_resolve("retry", "other"), claim("other"),
    ], HOLD | {"window_ms": SHORT}),
    "a-hold-topic-keeps-enforcing": Sequence([
        change(mode="observe"), change(on_failure="hold", mode="observe"), change(on_failure="retry", mode="observe"), claim(), release(),
        change(1, on_failure="retry", mode="observe"), claim(), GET,
    ], HOLD),
    "verify-needs-a-hold": Sequence([verify(), claim()]),
    "max-attempts": Sequence([
        claim(), release(), claim(), release(kind="not_started"), claim(owner="a"), release(note="last"), claim(), check(), lookup(),
        resolve("retry", fence=SeenFence()), lookup(), claim(), claim("crash"), release(),
        claim("crash", lease_ms=SHORT, window_ms=Ticks(2)), TICK, claim("crash"), lookup("crash"), TICK, claim("crash"),
    ], {"max_attempts": 2}),
    "operators": Sequence([
        resolve("retry"), force_release(), claim(owner="a"), extend(note="n"), force_release(), complete(), force_release(), claim(),
        resolve("failed"), resolve("failed", force=False), resolve("failed", fence=Fence(), force=True), release(), claim(),
        resolve("retry"), force_release(), claim("g", group="g"), resolve("succeeded", "g"),
        resolve("retry", "g", group="g", result=RESULT),
        resolve("succeeded", "g", group="g", result={"body": "x" * 70_000}, force=True), claim("g", group="g"),
    ]),
    "resolve-sent-twice": Sequence([
        claim(owner="a"), release(note="reset"), resolve("retry", fence=Fence()), lookup(), resolve("retry", fence=Fence()),
        resolve("succeeded", fence=Fence()), claim(owner="b"), resolve("retry", fence=Fence(1), force=True), claim(), release(),
        resolve("retry", fence=Fence(1)), resolve("failed", fence=Fence(1)), claim(), resolve("succeeded", fence=Fence(), result=RESULT),
        resolve("succeeded", fence=Fence()), resolve("failed", fence=Fence()), resolve("succeeded"), claim(),
        resolve("succeeded", fence=Fence(), group="g"), resolve("succeeded", "other", fence=Fence()),
    ], HOLD),
    "force-release-sent-twice": Sequence([
        claim(owner="a"), force_release(fence=Fence()), force_release(fence=Fence()), resolve("retry", fence=Fence()), claim(owner="b"),
        force_release(fence=Fence(1)), claim(), release(), claim(), force_release(fence=Fence(1)), resolve("retry", fence=Fence(1)),
        resolve("retry", fence=Fence()), complete(), force_release(fence=Fence(2)), force_release(fence=Fence()), claim(),
    ]),
    "only-resolve-frees-a-held-key": Sequence([
        claim("running"), force_release("running"), claim(), release(), force_release(), force_release(fence=Fence()),
        force_release(fence=Fence(1)), claim(), claim("crash", lease_ms=SHORT), resolve("retry", "crash"), TICK, force_release("crash"),
        resolve("retry", "crash", fence=Fence()), claim("crash"),
    ], HOLD),
    "an-expired-lease-needs-no-force": Sequence([
        claim(lease_ms=SHORT), claim("other", lease_ms=SHORT), TICK, resolve("succeeded"), force_release("other"), claim(), claim("other"),
    ]),
    "leaving-hold": Sequence([
        claim(), release(note="reset"), claim("second"), release(), claim("running"), change(), change(2), change(on_failure="retry"),
        change(1, on_failure="retry"), change(on_failure="hold", max_attempts=5), claim(), GET, change(2, on_failure="retry"), GET,
        lookup(), claim(), release(), claim(), change(),
    ], HOLD),
    "entering-hold": Sequence([
        claim("expired", window_ms=SHORT, lease_ms=SHORT), claim("lapsed", lease_ms=SHORT), claim("released"), release(), claim(), TICK,
        change(on_failure="hold"), release(), claim(), claim("expired"), claim("lapsed"), claim("released"),
    ]),
    "raising-max-attempts": Sequence([
        claim(), release(), claim(), release(), change(max_attempts=3), change(), change(max_attempts=1),
        change(max_attempts=1, on_failure="hold"), change(max_attempts=1, on_failure="retry"), claim(), change(9, max_attempts=3), claim(),
    ], {"max_attempts": 2}),
    "batches": Sequence([
        batch(check("a"), check(""), check("a"), check("a", group="g"), check("b", request_id="r"), check("b", request_id="r")),
        batch(check("a"), check("c"), detail="verdict", group="g", window_ms=Ticks(5)), lookup("c", group="g"),
        batch(claim(fingerprint="a"), claim(fingerprint="b"), claim(), claim("l", owner="b"), claim("w", wait_ms=1), owner="a"),
        batch(claim(fingerprint="b"), claim(), claim("l"), claim("m"), lease_ms=Ticks(5)), batch(claim("m"), claim("n"), detail="token"),
        batch(extend(0), extend(1, lease_ms=1)), batch(complete(0, result=RESULT), complete(0), complete(1, result={"body": 1})),
        batch(release(0), release(1), release(2, kind="not_started")), batch(claim("n"), claim("m"), claim("l")),
        check("f", fingerprint="a"), batch(check("f", fingerprint="b"), check("f", fingerprint="c"), check("f")),
        Call("claims/batch", {"items": []}), Call("/v1/claims/release/batch", {"items": []}), batch(claim("x"), lease_ms=1),
        batch(check("x"), group=""), batch(*[check()] * 1001), batch(*[release()] * 1001),
    ]),
    "wait-for-a-completion": Sequence([claim(), claim(wait_ms=50), WAITING, complete(result=RESULT)]),
    "wait-for-a-release": Sequence([claim(), WAITING, release()]),
    "wait-for-a-lapse": Sequence([claim(lease_ms=SHORT), WAITING, TICK, claim("other")]),
    "inbox-mode": Sequence([
        claim(), complete(outcome="failed", inbox_receipt=RECEIPT), complete(inbox_receipt="1"), complete(inbox_receipt=RECEIPT), claim(),
        check(), Call("records/last-forgotten", {"keys": ["k", "l"]}),
    ]),
    "late-messages": Sequence([
        check(sent_at=START), claim("released", sent_at=START), release(), check("longer", window_ms=Ticks(2)), check(sent_at=LONG_AGO),
        claim("released", sent_at=LONG_AGO), TICK, check(sent_at=START), lookup(), claim("new", sent_at=START), lookup("new"),
        check("longer", sent_at=START), claim("new", sent_at=START, window_ms=Ticks(2)), check(),
        check("forever", sent_at=LONG_AGO, window_ms="forever"), check("future", sent_at="9999-01-01T00:00:00Z"),
    ], {"window_ms": SHORT}),
    "late-messages-in-batches": Sequence([
        batch(claim(sent_at=LONG_AGO), claim(sent_at=LONG_AGO + 1), claim(), claim(sent_at=LONG_AGO), claim("s", sent_at=1_608_804_000)),
        batch(check("a", sent_at=LONG_AGO), check("b", sent_at=START), detail="verdict"),
        batch(check("a", sent_at=LONG_AGO), window_ms="forever"),
    ]),
    "sent-at-formats": Sequence([
        check(sent_at=sent_at, window_ms=60_000) for sent_at in [
            LONG_AGO, LONG_AGO + 0.9, str(LONG_AGO), 0, 99_999_999, 10**11, "2020-12-24T10:00:00Z", "2020-12-24T10:00:00.5Z",
            "2020-12-24T15:30:00.123999+05:30", "2020-12-24T10:00:00.123456789-01:00", "1960-01-01T00:00:00Z", -1, 10**8, 1_608_804_000.5,
            "1608804000", LONG_AGO * 1000, True, {},
        ]
    ]),
    "pinned-region": Sequence([check(), check("main:k"), check("order:1"), GET], {"pinned_region": "main"}),
    "default-region": Sequence([
        check("main:k"), check("main:k"), GET, put(default_region="main", pinned_region="main"), put(default_region=1),
    ], {"default_region": "main"}),
    "topics": Sequence([
        put(), GET, put(), put(window_ms="forever", lease_max_ms=5000, max_attempts=3, on_failure="hold", mode="enforce"), GET,
        claim(lease_ms=5001), put(lease_ms=2000, lease_max_ms=1000), put(on_failure="wait"),
        put(max_attempts=1_000_001), put(window_ms=999), put(window_ms=None), Call("/v1/topics/a%20b", {"window_ms": 1000}, "PUT"), GET,
    ]),
    "invalid-requests": Sequence([
        *map(check, ["", " ", "a\0", "a\x85", "k" * 512, "€" * 171, 1, None]), check(group=""), check(group="g" * 256),
        check(request_id=""), check(request_id="r" * 129), check(fingerprint=""), check(fingerprint="é"), check(fingerprint="a b"),
        check(window_ms=999), check(window_ms=-1), check(window_ms=1000.5), check(window_ms="never"), check(window_ms=366 * 86_400_000),
        claim(owner="o" * 129), claim(lease_ms=999), claim(lease_ms=86_400_001), claim(wait_ms=30_001), complete(), claim("open"),
        complete(outcome="maybe"), release(kind="other"), release(note="\0"), extend(note="n" * 4097), extend(lease_ms=999),
        *(complete(result=result) for result in [
            "text", {"status": 99}, {"body": {}}, {"body": "a", "body_base64": "YQ=="}, {"body_base64": "?"}, {"media_type": "a\n"},
            {"headers": {"a b": "c"}}, {"headers": {"a": "\n"}}, {"headers": {"a": "1", "A": "2"}},
        ]),
        resolve("maybe", "open"), resolve("retry", "open", reason=" "), resolve("retry", "open", fence="1"),
        resolve("retry", "open", force="yes"), force_release("open", fence=1), lookup("open"),
    ]),
}
# fmt: on


def random_sequence(seed: int) -> Sequence:
    """Mixes all calls on few keys, for the combinations that nobody wrote down."""
    pick = random.Random(seed).choice

    def some(**choices: list[object]) -> Json:
        return {name: value for name, values in choices.items() if (value := pick(values)) is not None}

    def request() -> Json:
        return some(key=["a", "b"], request_id=[None, "r", "s"], fingerprint=[None, None, "f", "f", "g"], window_ms=[None, SHORT, Ticks(2)])

    def any_claim() -> Call:
        return claim(**request(), **some(owner=[None, "o", "p"], lease_ms=[None, SHORT, SHORT, Ticks(2)]))

    def any_release() -> Call:
        return release(pick([0, 0, 1, 2]), **some(kind=[None, "no_effect", "not_started"], note=[None, "n", "m"]))

    fences = [None, None, Fence(), Fence(1), SeenFence()]
    calls = [
        *[any_claim] * 6,
        *[any_release] * 4,
        lambda: check(**request()),
        lambda: batch(any_claim(), any_claim(), any_claim()),
        lambda: complete(pick([0, 1, 2]), **some(outcome=[None, "failed"], result=[None, RESULT])),
        lambda: extend(pick([0, 1]), **some(lease_ms=[None, SHORT, Ticks(2)], note=[None, "e"])),
        lambda: lookup(pick("ab")),
        lambda: lookup(pick("ab")),
        lambda: resolve(pick(["retry", "retry", "failed"]), pick("ab"), **some(fence=fences, force=[None, True])),
        lambda: force_release(pick("ab"), **some(fence=fences)),
    ]
    if seed % 2:
        calls += [lambda: verify(pick("ab"), **some(owner=[None, "v"], lease_ms=[None, SHORT])), lambda: extend(not_happened=True)] * 2
    steps = [step for _ in range(4) for step in [*(pick(calls)() for _ in range(12)), TICK]][:-1]
    policy = [{}, HOLD][seed % 2] | some(max_attempts=[None, 2], window_ms=[SHORT, Ticks(3)], lease_ms=[Ticks(2)])
    return Sequence(steps, policy)
