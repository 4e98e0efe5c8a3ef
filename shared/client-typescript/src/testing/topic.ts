// A topic's records, and the verdict for a request. The rules are those of the service's claims/verdict.sql.
import { DAY_MS, integer, type Fields, type Request, type Result } from './fields.js';
import type { Body } from './rejection.js';

export const FOREVER = Number.MAX_SAFE_INTEGER;

export type Policy = Pick<Fields, 'window_ms' | 'lease_ms' | 'lease_max_ms' | 'max_attempts' | 'on_failure'> & {
  /** The regions are only reported back. They do not affect keys. */
  default_region: string | undefined;
  pinned_region: string | undefined;
};

export const DEFAULT_POLICY: Policy = {
  window_ms: DAY_MS,
  lease_ms: 30_000,
  lease_max_ms: DAY_MS,
  max_attempts: 0,
  on_failure: 'retry',
  default_region: undefined,
  pinned_region: undefined,
};

/** The latest grant of a key. Times are Unix milliseconds. */
export interface Grant {
  keyId: string;
  fence: string;
  /** A claim stays `in_progress` after its lease. One that is `in_doubt` is open too, but only a verification can end it. */
  state: 'in_progress' | 'in_doubt' | 'done' | 'released';
  attempt: number;
  firstSeen: number;
  expires: number;
  /** The end of the lease, or the time of the completion or release. */
  ends: number;
  requestId: string;
  isCheck: boolean;
  fingerprint: string | undefined;
  owner: string | undefined;
  /** The attempt before this one, which a `not_started` release restores. */
  replaced: Grant | undefined;
  failed: boolean;
  note?: string | undefined;
  result?: Result | undefined;
  inboxReceipt?: string | undefined;
  /** The latest verification of this attempt. */
  verification?: Verification | undefined;
}

export interface Verification {
  /** The grant takes this fence only with the verifier's result. */
  tokenFence: string;
  requestId: string;
  owner: string | undefined;
  isOpen: boolean;
  /** The end of the lease, or the time of the release. */
  ends: number;
}

/** The first three are kinds of `first`. */
type Judgement =
  'new' | 'next_attempt' | 'replay' | 'duplicate' | 'mismatch' | 'in_progress' | 'in_doubt' | 'exhausted';

export class Topic {
  policy = DEFAULT_POLICY;
  version = 0;
  /** By `slotOf`. */
  readonly grants = new Map<string, Grant>();
  /** The slot of each key id, which a claim token contains. */
  readonly slots = new Map<string, string>();
  /** The responses to operators' actions, by slot, action and fence. */
  readonly applied = new Map<string, Body>();
  /** When `on_failure` became `hold`. A key that had expired by then is not held. */
  holdFrom = 0;
  private lastFence = 0;

  nextFence(): string {
    return `00001-00001-${String(++this.lastFence).padStart(14, '0')}`;
  }

  checkLease({ lease_ms }: Partial<Fields>): void {
    if (lease_ms !== undefined) integer(1000, this.policy.lease_max_ms)('/lease_ms', lease_ms);
  }

  /** Time never frees a held key. */
  expiry(grant: Grant, now: number): number {
    return this.isHeld(grant, now) ? FOREVER : grant.expires;
  }

  /** Call it before a claim ends. A held key gets a whole new window, because its message usually awaits redelivery. */
  restartWindowIfHeld(grant: Grant, now: number): void {
    if (this.isHeld(grant, now)) grant.expires = after(now, Math.max(lengthOf(this.policy.window_ms), windowOf(grant)));
  }

  judge(grant: Grant | undefined, now: number, request: Partial<Fields> = {}, isCheck = false): Judgement {
    if (!grant || now >= Math.max(this.expiry(grant, now), isOpen(grant) ? grant.ends : 0)) return 'new';
    const { max_attempts, on_failure } = this.policy;
    const nextAttempt = max_attempts > 0 && grant.attempt >= max_attempts ? 'exhausted' : 'next_attempt';
    if (grant.state === 'released') return nextAttempt;
    if (request.fingerprint && grant.fingerprint && request.fingerprint !== grant.fingerprint) return 'mismatch';
    const isRetry = request.request_id === grant.requestId && isCheck === grant.isCheck;
    if (grant.state === 'done') return isRetry && isCheck ? 'replay' : 'duplicate';
    if (grant.state === 'in_progress' && isRetry) return 'replay';
    if (grant.state === 'in_progress' && now < grant.ends) return 'in_progress';
    return on_failure === 'hold' ? 'in_doubt' : nextAttempt;
  }

  private isHeld({ state, expires, ends }: Grant, now: number): boolean {
    const isOverdue = state === 'in_doubt' || (state === 'in_progress' && now >= Math.min(expires, ends));
    return isOverdue && this.policy.on_failure === 'hold' && Math.max(expires, ends) > this.holdFrom;
  }
}

export function slotOf({ group = 'default', key }: Request<'key'>): string {
  return `${group}\n${key}`;
}

export function isOpen({ state }: Grant): boolean {
  return state === 'in_progress' || state === 'in_doubt';
}

export function outcomeOf({ failed }: Grant): string {
  return failed ? 'failed' : 'succeeded';
}

export function windowOf({ expires, firstSeen }: Grant): number {
  return expires === FOREVER ? FOREVER : expires - firstSeen;
}

export function lengthOf(window: Fields['window_ms']): number {
  return window === 'forever' ? FOREVER : window;
}

export function after(now: number, durationMs: number): number {
  return Math.min(now + durationMs, FOREVER);
}

export function timeText(ms: number): string | null {
  return ms === FOREVER ? null : new Date(ms).toISOString();
}
