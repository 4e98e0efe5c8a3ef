// Looks up, resolves and force-releases keys.
import { PLACE } from './claims.js';
import { finish, update } from './endings.js';
import { parse, parseResult, type Request } from './fields.js';
import { invalid, Rejection, type Body } from './rejection.js';
import { outcomeOf, slotOf, timeText, type Grant, type Topic } from './topic.js';
import { activeVerification } from './verification.js';

export function lookUp(topic: Topic, body: unknown, now: number): Body {
  const request = parse(body, ['key'], ['group']);
  const grant = topic.grants.get(slotOf(request));
  const head = { key: request.key, group: request.group ?? 'default', ...PLACE, caches: [] };
  if (!grant) return { ...head, home: { state: 'absent', at: timeText(now) } };
  const kind = topic.judge(grant, now);
  const lapsed = grant.state === 'released' ? 'released' : 'in_progress';
  const states: Record<string, string> = { new: 'expired', next_attempt: lapsed, duplicate: 'done' };
  const record = {
    expires_at: timeText(topic.expiry(grant, now)),
    segment: 'memory',
    fence: grant.fence,
    attempt: grant.attempt,
    one_shot: grant.isCheck,
    first_seen_at: timeText(grant.firstSeen),
    ends_at: timeText(grant.ends),
    outcome: grant.state === 'done' ? outcomeOf(grant) : undefined,
    has_fingerprint: grant.fingerprint !== undefined,
    owner: grant.owner,
    note: grant.note,
    verification: describeVerification(grant, now),
    result: grant.result?.isTooLarge ? undefined : grant.result?.json,
  };
  return { ...head, home: { state: states[kind] ?? kind, at: timeText(now), record } };
}

function describeVerification(grant: Grant, now: number): Body | undefined {
  const active = activeVerification(grant, now);
  if (!active) return undefined;
  const { owner, ends } = active;
  return { owner, caller: 'anonymous', lease_expires_at: timeText(ends), lease_ms_left: ends - now };
}

/** No key can be forgotten here. */
export function lastForgotten(body: unknown): Body {
  const { keys } = parse(body, ['keys'], ['group']);
  if (!Array.isArray(keys)) throw invalid('/keys', 'must be an array');
  return { results: keys.map(() => ({})) };
}

/** Resolves or force-releases a key. Its new fence ends the owner's token. */
export function endClaim(topic: Topic, body: unknown, isResolve: boolean, now: number): Body {
  const request = isResolve
    ? parse(body, ['key', 'reason', 'as'], ['group', 'fence', 'result', 'force'])
    : parse(body, ['key', 'reason'], ['group', 'fence']);
  const { key, group = 'default', as: action } = request;
  const result = parseResult(request.result);
  if (result && action === 'retry') throw invalid('/result', 'is not allowed when resolving as retry');
  const actionOn = (fence: string | undefined): string => JSON.stringify([slotOf(request), action, fence]);
  const earlier = topic.applied.get(actionOn(request.fence));
  if (earlier) return { ...earlier, replayed: true };
  const grant = findEndable(topic, request, isResolve, now);
  const { attempt, fence, owner } = grant;
  const isDone = action === 'succeeded' || action === 'failed';
  if (isDone) {
    finish(topic, grant, action === 'failed', result, now);
  } else {
    topic.restartWindowIfHeld(grant, now);
    const state = !isResolve && topic.policy.on_failure === 'hold' ? 'in_doubt' : 'released';
    update(grant, { state, ends: now, failed: false, attempt: action === 'retry' ? 0 : attempt });
  }
  grant.fence = topic.nextFence();
  const outcome = isDone ? action : undefined;
  const answer = { key, group, home_region: PLACE.home_region, attempt, fence, owner, state: grant.state, outcome };
  topic.applied.set(actionOn(fence), answer);
  return answer;
}

function findEndable(topic: Topic, request: Request<'key'>, isResolve: boolean, now: number): Grant {
  const grant = topic.grants.get(slotOf(request));
  const verdict = topic.judge(grant, now);
  const state = !grant ? 'absent' : verdict === 'new' ? 'expired' : grant.state;
  if (!grant || !(state === 'in_progress' || state === 'in_doubt' || (isResolve && state === 'released'))) {
    const detail = `this key has no ${isResolve ? 'unfinished record' : 'open claim'}`;
    throw new Rejection(404, 'record-not-found', detail, { state });
  }
  if (request.fence && request.fence !== grant.fence) {
    const detail = 'the key has changed since it had this fence, so nothing was done; look it up again';
    throw new Rejection(409, 'fence-differs', detail, { pointer: '/fence' });
  }
  if (isResolve && verdict === 'in_progress' && !request.force) {
    const detail =
      "the key's lease is active, so its work may still be running; wait for it, or stop its owner and set force";
    throw new Rejection(409, 'unfinished-claims', detail, { state: verdict });
  }
  if (isResolve && activeVerification(grant, now) && !request.force) {
    const detail =
      'a consumer is verifying the key, and its lease is active; wait for its result, or stop it and set force';
    throw new Rejection(409, 'unfinished-claims', detail, { state: 'in_doubt', verifying: true });
  }
  const needsFence = request.as === 'retry' || request.as === 'failed';
  if (needsFence && !request.fence && ['in_progress', 'in_doubt', 'exhausted'].includes(verdict)) {
    const detail =
      "the key is held or running, so nothing was done; look it up, check that attempt's work, and set fence";
    throw new Rejection(409, 'fence-required', detail, { pointer: '/fence' });
  }
  if (!isResolve && verdict === 'in_doubt') {
    const detail = 'the key is in doubt; find out whether its work was done, and resolve it';
    throw new Rejection(409, 'unfinished-claims', detail, { state: verdict });
  }
  return grant;
}
