// Completes, releases and extends claims.
import { isDeepStrictEqual } from 'node:util';
import { leaseFields } from './claims.js';
import { parse, parseResult, type Fields, type Request, type Result } from './fields.js';
import { invalid, Rejection, type Body } from './rejection.js';
import { isOpen, outcomeOf, timeText, windowOf, type Grant, type Topic } from './topic.js';
import { openVerification, startNextAttempt, tokenFence } from './verification.js';

export type Operation = 'complete' | 'release' | 'extend';

const OPTIONAL = {
  complete: ['result', 'inbox_receipt'],
  release: ['kind', 'note'],
  extend: ['lease_ms', 'note', 'not_happened'],
};

export function end(topics: Iterable<Topic>, operation: Operation, body: unknown, now: number): Body {
  const [request, result] = parseEnding(operation, body);
  const [keyId = '', fence] = request.claim_token.split('.');
  const [topic, grant] = find(topics, keyId);
  topic.checkLease(request);
  const isRunning = grant.state === 'in_progress' || Boolean(openVerification(grant));
  const isRepeat = operation === (grant.state === 'done' ? 'complete' : 'release');
  const isOwner = tokenFence(grant) === fence;
  if (!isOwner || !(isRunning || isRepeat)) {
    const detail = 'the claim has ended, or another worker has taken over; nothing was changed';
    throw new Rejection(409, 'lease-lost', detail, {
      state: grant.state,
      attempt: grant.attempt,
      fence: isOwner ? fence : grant.fence,
    });
  }
  const answer = { complete, release, extend }[operation](topic, grant, request, now, result);
  return { ...answer, replayed: !isRunning, expires_at: timeText(topic.expiry(grant, now)) };
}

function parseEnding(operation: Operation, body: unknown): [Request<'claim_token'>, Result | undefined] {
  try {
    const request = parse(
      body,
      operation === 'complete' ? ['claim_token', 'outcome'] : ['claim_token'],
      OPTIONAL[operation],
    );
    const result = parseResult(request.result);
    if (request.inbox_receipt && request.outcome === 'failed')
      throw invalid('/inbox_receipt', 'is not allowed with outcome failed');
    return [request, result];
  } catch (error) {
    // A client repeats the request without this field, because the claim is still open.
    if (error instanceof Rejection) error.body.retry_without = error.body.pointer?.match(/^\/(result|note)\b/)?.[1];
    throw error;
  }
}

function find(topics: Iterable<Topic>, keyId: string): [Topic, Grant] {
  for (const topic of topics) {
    const grant = topic.grants.get(topic.slots.get(keyId) ?? '');
    if (grant) return [topic, grant];
  }
  throw invalid('/claim_token', 'was not issued by this InMemoryDedup');
}

function complete(topic: Topic, grant: Grant, request: Partial<Fields>, now: number, result: Result | undefined): Body {
  const failed = request.outcome === 'failed';
  if (grant.state !== 'done') {
    grant.fence = tokenFence(grant);
    finish(topic, grant, failed, result, now);
    grant.inboxReceipt = request.inbox_receipt?.toLowerCase();
  } else if (grant.failed !== failed || !isDeepStrictEqual(grant.result, result)) {
    const detail = 'the claim was already completed with a different outcome or result; nothing was changed';
    throw new Rejection(409, 'already-completed', detail, {
      state: 'done',
      outcome: outcomeOf(grant),
      fence: grant.fence,
    });
  }
  const hasExpired = now >= grant.expires;
  const result_reason = result && (hasExpired ? 'window-ended' : result.isTooLarge ? 'too-large' : undefined);
  return {
    state: 'done',
    result_stored: Boolean(result && !result_reason),
    result_reason,
    remembered: hasExpired ? false : undefined,
  };
}

export function finish(topic: Topic, grant: Grant, failed: boolean, result: Result | undefined, now: number): void {
  topic.restartWindowIfHeld(grant, now);
  update(grant, { state: 'done', ends: now, failed, result, owner: undefined, note: undefined });
}

function release(
  topic: Topic,
  grant: Grant,
  { kind = 'failed', note = grant.note }: Partial<Fields>,
  now: number,
): Body {
  const verification = openVerification(grant);
  if (verification) {
    grant.verification = { ...verification, isOpen: false, ends: now };
  } else if (grant.state === 'in_progress') {
    if (kind === 'not_started') {
      restore(grant, now);
    } else if (kind === 'failed' && topic.policy.on_failure === 'hold') {
      update(grant, { state: 'in_doubt', failed: true, ends: now, note });
    } else {
      topic.restartWindowIfHeld(grant, now);
      update(grant, { state: 'released', ends: now, note });
    }
  }
  const isHeld = grant.failed || (grant.state === 'in_doubt' && topic.policy.on_failure === 'hold');
  return { state: isHeld ? 'in_doubt' : 'released' };
}

/** Undoes the attempt. The fence stays, so that earlier tokens remain invalid. */
function restore(grant: Grant, now: number): void {
  if (grant.replaced) {
    const { attempt, ends, failed, fingerprint, owner, note } = grant.replaced;
    update(grant, {
      state: isOpen(grant.replaced) ? 'in_doubt' : 'released',
      attempt,
      ends,
      failed,
      fingerprint,
      owner,
      note,
    });
  } else {
    const expires = Math.min(grant.expires, now);
    update(grant, { state: 'released', attempt: 0, ends: now, expires, owner: undefined, note: undefined });
  }
}

function extend(topic: Topic, grant: Grant, { lease_ms, note, not_happened }: Partial<Fields>, now: number): Body {
  const ends = now + Math.min(lease_ms ?? topic.policy.lease_ms, windowOf(grant));
  const verification = openVerification(grant);
  if (verification && not_happened) startNextAttempt(topic, grant, verification, now);
  if (verification && !not_happened) verification.ends = ends;
  else update(grant, { ends, note: note ?? grant.note });
  return { state: grant.state, ...leaseFields({ ...grant, ends }, lease_ms ?? 0, topic.expiry(grant, now), now) };
}

export function update(grant: Grant, changes: Partial<Grant>): void {
  Object.assign(grant, changes);
}
