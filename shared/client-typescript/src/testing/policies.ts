// Reads and changes topics.
import { isDeepStrictEqual } from 'node:util';
import { DAY_MS, integer, parse, type Request } from './fields.js';
import { invalid, Rejection, unsupported, type Body } from './rejection.js';
import { DEFAULT_POLICY, type Policy, type Topic } from './topic.js';

// Only the defaults of these settings are supported.
const FIXED = { keep_key: 'open', keys: 'any', token_lifetime_ms: 1_800_000, mode: 'enforce', consistency: 'strong' };

export function putTopic(topic: Topic, body: unknown, query: string, now: number): Body {
  const given = parse(body, ['window_ms'], Object.keys({ ...DEFAULT_POLICY, ...FIXED }));
  const policy = parsePolicy(given);
  const mayFree = parseFreeUnfinished(query);
  const wasHolding = topic.policy.on_failure === 'hold';
  if (wasHolding && !given.on_failure) {
    const detail = 'the topic has on_failure "hold", which this update omits; set on_failure to "hold" or "retry"';
    throw new Rejection(409, 'hold-omitted', detail, { pointer: '/on_failure' });
  }
  if (wasHolding && given.mode === 'observe') {
    const detail =
      'the topic has on_failure "hold", and in observe mode its completed and running work would run again';
    throw new Rejection(409, 'hold-enforced', detail, { pointer: '/mode' });
  }
  for (const [name, value] of Object.entries(FIXED)) {
    if ((given[name] ?? value) !== value) throw unsupported(`the policy ${name}: ${String(given[name])}`);
  }
  const unfinished = countFreed(topic, policy, now);
  const total = unfinished.in_doubt + unfinished.exhausted;
  if (total > mayFree) {
    const detail = `the update would free ${total} held keys; resolve them first, or set free_unfinished=${total}`;
    throw new Rejection(409, 'unfinished-claims', detail, { unfinished });
  }
  const { on_failure, max_attempts } = policy;
  if (topic.grants.size > 0 && !isDeepStrictEqual(policy, { ...topic.policy, on_failure, max_attempts })) {
    throw unsupported(
      'changing a topic that has keys, except for on_failure and max_attempts (declare it before its first use)',
    );
  }
  if (!wasHolding) topic.holdFrom = now;
  if (!isDeepStrictEqual(policy, topic.policy) || topic.version === 0) topic.version += 1;
  topic.policy = policy;
  return { version: topic.version, homes: { memory: 'applied' }, unfinished: total > 0 ? unfinished : undefined };
}

export function getTopic(topic: Topic, name: string): Body {
  const version = Math.max(topic.version, 1);
  return { topic: name, version, ...topic.policy, ...FIXED, homes: { memory: version } };
}

function parsePolicy(given: Request<'window_ms'>): Policy {
  const { window_ms, lease_max_ms = DAY_MS, max_attempts = 0, on_failure = 'retry' } = given;
  const { lease_ms = Math.min(DEFAULT_POLICY.lease_ms, lease_max_ms), default_region, pinned_region } = given;
  integer(1000, lease_max_ms)('/lease_ms', lease_ms);
  if (default_region && pinned_region)
    throw invalid('/pinned_region', 'cannot be combined with default_region; set one of them');
  return { window_ms, lease_ms, lease_max_ms, max_attempts, on_failure, default_region, pinned_region };
}

function parseFreeUnfinished(query: string): number {
  const match = /^(?:free_unfinished=(\d{1,10}))?$/.exec(query);
  if (!match) throw unsupported(`the query ${query}`);
  return Number(match[1] ?? 0);
}

/** Counts the held keys that would run again under the new policy. */
function countFreed(topic: Topic, next: Policy, now: number): Record<'in_progress' | 'in_doubt' | 'exhausted', number> {
  const count = (verdict: string): number =>
    [...topic.grants.values()].filter((grant) => topic.judge(grant, now) === verdict).length;
  const hasMoreAttempts = next.max_attempts === 0 || next.max_attempts > topic.policy.max_attempts;
  return {
    in_progress: 0,
    in_doubt: next.on_failure === 'hold' ? 0 : count('in_doubt'),
    exhausted: hasMoreAttempts ? count('exhausted') : 0,
  };
}
