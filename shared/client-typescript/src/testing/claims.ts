// Decides checks and claims.
import { randomUUID } from 'node:crypto';
import { parse, parseBatch, parseSentAt, type Request } from './fields.js';
import { invalid, itemResult, type Body } from './rejection.js';
import { after, FOREVER, lengthOf, outcomeOf, slotOf, timeText, windowOf, type Grant, type Topic } from './topic.js';
import { checkVerify, startVerification, tokenFence } from './verification.js';

const CHECK_DEFAULTS = ['group', 'window_ms'];
const CLAIM_DEFAULTS = [...CHECK_DEFAULTS, 'owner', 'lease_ms'];
const SINGLE_ONLY = 'is not allowed in a batch; send a single claim instead';
/** The service's regions and instances do not exist here. */
export const PLACE = { home_region: 'memory', served_by: 'memory' };

type KeyRequest = Request<'key' | 'request_id'> & { sentMs: number | undefined };

/** What the items of one request share. */
export interface Call {
  topic: Topic;
  isCheck: boolean;
  now: number;
  generation: number;
}

export function parseRequest({ topic, isCheck }: Call, body: unknown): KeyRequest {
  const optional = isCheck ? CHECK_DEFAULTS : [...CLAIM_DEFAULTS, 'wait_ms', 'verify', 'verify_after_ms'];
  const request = parse(body, ['key'], ['request_id', 'fingerprint', 'sent_at', ...optional]);
  topic.checkLease(request);
  checkVerify(topic, request);
  return { request_id: randomUUID(), ...request, sentMs: parseSentAt(request.sent_at) };
}

export function decide(call: Call, request: KeyRequest, mayReplay = true): Body {
  const { topic, isCheck, now, generation } = call;
  const stored = topic.grants.get(slotOf(request));
  const kind = topic.judge(stored, now, mayReplay ? request : { ...request, request_id: '' }, isCheck);
  const isGranted = kind === 'new' || kind === 'next_attempt';
  const windowMs = lengthOf(request.window_ms ?? topic.policy.window_ms);
  const common = { certainty: 'exact', tier: 'warm', ...PLACE, key: request.key, request_id: request.request_id };
  const firstUntil = (request.sentMs ?? now) + windowMs;
  if (kind === 'new' && now >= firstUntil) {
    return { verdict: 'outside_window', ...common, first_until: timeText(firstUntil) };
  }
  const leaseMs = isCheck ? 0 : (request.lease_ms ?? topic.policy.lease_ms);
  const grant = stored && !isGranted ? stored : newGrant(call, request, kind === 'next_attempt', windowMs);
  if (isGranted || (kind === 'replay' && !isCheck && now >= grant.ends)) grant.ends = now + Math.min(leaseMs, windowMs);

  const verdict = isGranted || kind === 'replay' ? 'first' : kind;
  const head = { verdict, ...common, first_seen_at: timeText(grant.firstSeen) };
  if (verdict === 'mismatch') return head;
  const expires = topic.expiry(grant, now);
  const fingerprint_checked = isGranted ? undefined : Boolean(request.fingerprint && grant.fingerprint);
  const body = {
    ...head,
    fence: grant.fence,
    attempt: grant.attempt,
    expires_at: timeText(expires),
    fingerprint_checked,
  };
  switch (verdict) {
    case 'first': {
      // A check keeps nothing about the attempt before it.
      const first = {
        ...body,
        replayed: !isGranted,
        previous: isCheck && !isGranted ? undefined : previous(grant.replaced),
      };
      return isCheck
        ? first
        : { ...first, ...tokenFields(grant, generation), ...leaseFields(grant, leaseMs, expires, now) };
    }
    case 'duplicate':
      return {
        ...body,
        ...completionFields(grant),
        generation: grant.inboxReceipt && !isCheck ? generation : undefined,
      };
    case 'in_progress':
      return {
        ...body,
        owner: grant.owner,
        lease_ms_left: grant.ends - now,
        retry_after_ms: Math.min(grant.ends - now, 1000),
      };
    default:
      return {
        ...body,
        previous: previous(grant),
        ...(verdict === 'in_doubt' && verificationFields(call, grant, request)),
      };
  }
}

function verificationFields({ topic, now, generation }: Call, grant: Grant, request: KeyRequest): Body {
  if (!request.verify) return {};
  const started = startVerification(topic, grant, request, now);
  if (typeof started === 'number') return { retry_after_ms: started };
  const { ends, replayed } = started;
  return {
    ...tokenFields(grant, generation),
    ...leaseFields({ ...grant, ends }, 0, FOREVER, now),
    replayed,
    ...(!replayed && { fingerprint_checked: undefined }),
  };
}

function tokenFields(grant: Grant, generation: number): Body {
  const [keyId, fence] = [grant.keyId, tokenFence(grant)];
  return { claim_token: `${keyId}.${fence}`, fence, key_id: keyId, generation };
}

function newGrant({ topic, isCheck, now }: Call, request: KeyRequest, isNextAttempt: boolean, windowMs: number): Grant {
  const slot = slotOf(request);
  const stored = topic.grants.get(slot);
  const replaced = isNextAttempt ? stored : undefined;
  const grant: Grant = {
    keyId: stored?.keyId ?? randomUUID().replaceAll('-', ''),
    fence: topic.nextFence(),
    state: isCheck ? 'done' : 'in_progress',
    attempt: (replaced?.attempt ?? 0) + 1,
    firstSeen: now,
    expires: after(now, windowMs),
    ends: now,
    requestId: request.request_id,
    isCheck,
    fingerprint: request.fingerprint,
    owner: request.owner || undefined,
    replaced,
    failed: false,
  };
  topic.grants.set(slot, grant);
  topic.slots.set(grant.keyId, slot);
  return grant;
}

export function leaseFields(grant: Grant, requestedMs: number, expires: number, now: number): Body {
  const isCut = expires !== FOREVER && requestedMs > windowOf(grant);
  return { lease_expires_at: timeText(grant.ends), lease_ms_left: grant.ends - now, lease_cut: isCut || undefined };
}

function completionFields(grant: Grant): Body {
  const result = grant.result?.isTooLarge ? { result_omitted: true } : { result: grant.result?.json };
  return {
    outcome: outcomeOf(grant),
    completed_at: timeText(grant.ends),
    ...result,
    inbox_receipt: grant.inboxReceipt,
  };
}

/** An operator's `retry` resets the attempt to 0. */
function previous(grant: Grant | undefined): Body | undefined {
  if (!grant?.attempt) return undefined;
  const { attempt, state, failed, owner, note, ends } = grant;
  return { attempt, ended: state === 'released' || failed ? 'released' : 'lapsed', owner, note, at: timeText(ends) };
}

export function decideBatch(call: Call, body: unknown): Body {
  const {
    items,
    detail = 'full',
    ...defaults
  } = parseBatch(body, ['detail', ...(call.isCheck ? CHECK_DEFAULTS : CLAIM_DEFAULTS)]);
  call.topic.checkLease(defaults);
  // By slot, the item from which the verdicts of later items follow.
  const causes = new Map<string, { index: number; result: Body }>();
  const decideItem = (item: unknown, index: number): Body => {
    const request = { ...defaults, ...parseRequest(call, item) };
    if ('wait_ms' in request) throw invalid('/wait_ms', SINGLE_ONLY);
    if (request.verify) throw invalid('/verify', SINGLE_ONLY);
    const cause = causes.get(slotOf(request));
    // A request id that already got `first` in this batch is not a retry: the caller would do the work twice.
    const isRepeat = cause?.result.verdict === 'first' && cause.result.request_id === request.request_id;
    const result = decide(call, request, !isRepeat);
    if (cause && followsFrom(result, cause.result)) return { ...result, of_index: cause.index };
    causes.set(slotOf(request), { index, result });
    return result;
  };
  const results = items.map((item, index) => itemResult(() => decideItem(item, index)));
  const counts: Record<string, number> = {};
  for (const { verdict = 'invalid' } of results as { verdict?: string }[]) counts[verdict] = (counts[verdict] ?? 0) + 1;
  return { results: results.map((result) => shorten(result, detail)), counts };
}

function followsFrom({ verdict }: Body, cause: Body): boolean {
  if (verdict === 'first' || verdict === 'outside_window') return false;
  return cause.verdict !== 'mismatch' || verdict === 'mismatch' || verdict === 'duplicate';
}

function shorten(result: Body, detail: string): Body {
  if (detail === 'full' || result.problem) return result;
  const { verdict, claim_token, fence } = result;
  return detail === 'token' && claim_token ? { verdict, claim_token, fence } : { verdict };
}
