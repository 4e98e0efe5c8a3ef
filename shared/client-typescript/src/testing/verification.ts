// Verifies keys in doubt. The rules are those of the service's claims/verify.sql.
import type { Fields } from './fields.js';
import { invalid, Rejection } from './rejection.js';
import { after, lengthOf, windowOf, type Grant, type Topic, type Verification } from './topic.js';

const VERIFY_AFTER_MS = 120_000;

export function checkVerify(topic: Topic, { verify, verify_after_ms }: Partial<Fields>): void {
  if (!verify && verify_after_ms !== undefined) throw invalid('/verify_after_ms', 'requires verify');
  if (verify && topic.policy.on_failure !== 'hold') {
    throw invalid('/verify', 'requires on_failure: hold, because this topic never has a key in doubt');
  }
}

/** Returns the verification that the key's current token can still end. Its lease may have expired. */
export function openVerification({ state, verification }: Grant): Verification | undefined {
  return state === 'in_doubt' && verification?.isOpen ? verification : undefined;
}

export function activeVerification(grant: Grant, now: number): Verification | undefined {
  const open = openVerification(grant);
  return open && now < open.ends ? open : undefined;
}

/** Returns the fence in the key's latest claim token. */
export function tokenFence({ state, verification, fence }: Grant): string {
  return state === 'in_doubt' && verification ? verification.tokenFence : fence;
}

/** Returns the verification of this request, or the milliseconds until the key has settled. */
export function startVerification(
  topic: Topic,
  grant: Grant,
  request: Partial<Fields> & Pick<Fields, 'request_id'>,
  now: number,
): { ends: number; replayed: boolean } | number {
  const { request_id, owner, verify_after_ms = VERIFY_AFTER_MS, lease_ms = topic.policy.lease_ms } = request;
  const active = activeVerification(grant, now);
  if (active?.requestId === request_id) return { ends: active.ends, replayed: true };
  const dueInMs = Math.max(grant.ends, grant.verification?.ends ?? 0) + verify_after_ms - now;
  if (dueInMs > 0) return dueInMs;
  const ends = now + Math.min(lease_ms, windowOf(grant));
  grant.state = 'in_doubt';
  grant.fence = topic.nextFence();
  grant.verification = {
    tokenFence: topic.nextFence(),
    requestId: request_id,
    owner: owner || undefined,
    isOpen: true,
    ends,
  };
  return { ends, replayed: false };
}

/** Starts the next attempt under the fence of the verifier's token, or throws if the key has no attempts left. */
export function startNextAttempt(topic: Topic, grant: Grant, { requestId, owner }: Verification, now: number): void {
  const { max_attempts } = topic.policy;
  grant.fence = tokenFence(grant);
  const { attempt, fence } = grant;
  grant.verification = undefined;
  const replaced = { ...grant };
  topic.restartWindowIfHeld(grant, now);
  grant.failed = false;
  if (max_attempts > 0 && attempt >= max_attempts) {
    grant.state = 'released';
    const detail = 'the work did not happen, but the key has reached max_attempts; it is now exhausted';
    throw new Rejection(409, 'lease-lost', detail, { state: 'released', attempt, fence });
  }
  const next = { state: 'in_progress', attempt: attempt + 1, requestId, owner, note: undefined, replaced } as const;
  Object.assign(grant, next satisfies Partial<Grant>);
  grant.firstSeen = now;
  grant.expires = Math.max(grant.expires, after(now, lengthOf(topic.policy.window_ms)));
}
